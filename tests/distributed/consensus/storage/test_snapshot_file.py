from __future__ import annotations

import asyncio

import pytest

from holon_actors.distributed.consensus.core.entries import SnapshotMeta
from holon_actors.distributed.consensus.storage import SnapshotCorrupted, snapshot_file
from holon_actors.distributed.consensus.storage.snapshot_file import PartialFile, SnapshotReader
from holon_actors.storage import OsDisk, StorageError
from tests.distributed.consensus.storage.kit import CONFIGURATION, checksum_of
from tests.testing.disk_kit import run

DATA = bytes(range(256)) * 8
META = SnapshotMeta(7, 2, CONFIGURATION, len(DATA), checksum_of(DATA))


@pytest.fixture
def disk(tmp_path):
    disk = OsDisk(tmp_path)
    yield disk
    disk.close()


async def whole(disk: OsDisk, data: bytes = DATA) -> None:
    file = PartialFile(disk, "part")
    file.put(data[:100])
    file.put(data[100:])
    await file.finish("whole")


async def test_it_knows_what_it_consists_of(disk):
    file = PartialFile(disk, "part")
    for at in range(0, len(DATA), 300):
        file.put(DATA[at : at + 300])
    assert (file.size, file.checksum.value) == (META.size, META.checksum)
    file.close()


async def test_it_has_its_name_only_when_it_is_whole(disk):
    file = PartialFile(disk, "part")
    file.put(DATA)
    assert disk.names() == ["part"]
    await file.finish("whole")
    assert disk.names() == ["whole"]


@pytest.mark.parametrize("failing", range(4))
def test_one_of_which_a_piece_could_not_be_stored_is_never_whole(failing, monkeypatch):
    monkeypatch.setattr(snapshot_file, "PIECE", 100)

    async def main(disk):
        file = PartialFile(disk, "part")
        for at in range(4):
            if at == failing:
                disk.fail_next("write")
            file.put(DATA[at * 100 : at * 100 + 100])
        for _ in range(2):  # whoever asks is told
            with pytest.raises(StorageError):
                await file.finish("whole")
        assert disk.names() == ["part"]

    run(main)


async def test_small_ones_go_to_the_device_together(disk, monkeypatch):
    monkeypatch.setattr(snapshot_file, "PIECE", 250)
    file = PartialFile(disk, "part")
    for at in range(5):
        file.put(DATA[at * 100 : at * 100 + 100])
    assert len(file._stores) == 1
    await file.finish("whole")
    assert disk.open("whole").read(0, 1000) == DATA[:500]


async def test_few_pieces_are_on_their_way_when_it_has_settled(disk, monkeypatch):
    monkeypatch.setattr(snapshot_file, "PIECE", 100)
    file = PartialFile(disk, "part")
    for at in range(0, len(DATA), 100):
        file.put(DATA[at : at + 100])
    await asyncio.gather(file.settle(), file.settle())
    assert disk.open("part").size >= len(DATA) - 300
    await file.finish("whole")


async def test_who_waits_for_one_that_is_discarded_is_let_go(disk):
    file = PartialFile(disk, "part")
    for _ in range(9):
        file.put(DATA)
    waiting = asyncio.ensure_future(file.settle())
    await asyncio.sleep(0)
    file.discard()
    await waiting


async def test_what_a_crash_has_left_under_its_name_is_not_in_it(disk):
    disk.open("part", create=True).append(b"left" * 1_000)
    await whole(disk)
    assert disk.open("whole").size == len(DATA)


def test_one_that_is_discarded_is_gone_even_twice(disk):
    file = PartialFile(disk, "part")
    file.discard()
    file.discard()
    assert disk.names() == []


async def test_a_whole_one_is_read_and_checked(disk):
    await whole(disk)
    reader = SnapshotReader(disk.open("whole"), META)
    await reader.check()
    assert reader.read(0, META.size) == DATA
    assert await reader.fetch(100, 50) == DATA[100:150]
    reader.close()


async def test_one_of_another_size_is_damaged(disk):
    await whole(disk, DATA[:-1])
    with pytest.raises(SnapshotCorrupted, match=f"{len(DATA) - 1} bytes instead of {len(DATA)}"):
        SnapshotReader(disk.open("whole"), META)
    assert not disk._files


async def test_one_that_has_changed_is_damaged(disk):
    await whole(disk, DATA[:-1] + b"?")
    reader = SnapshotReader(disk.open("whole"), META)
    with pytest.raises(SnapshotCorrupted, match="checksum"):
        await reader.check()
