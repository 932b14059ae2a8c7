"""Snapshots as a member restores them: beside other work, and never two at once."""

from __future__ import annotations

import asyncio
import random
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import pytest

from holon_actors.distributed.consensus.apply import snapshot_codec
from holon_actors.distributed.consensus.apply.applier import Applier
from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import ChunkToSend, ChunkToStore
from holon_actors.distributed.consensus.core.entries import Entry, EntryKind, SnapshotMeta
from holon_actors.distributed.consensus.core.inputs import ChunkStored
from holon_actors.distributed.consensus.member.snapshotting import (
    NotTaken,
    Restored,
    Snapshotting,
    restore,
)
from holon_actors.distributed.consensus.storage import Snapshots
from holon_actors.distributed.consensus.storage.snapshot_file import PIECE
from holon_actors.storage import OsDisk, StorageError
from holon_actors.testing import SimDisk, eventually
from tests.distributed.consensus.kit import Registers
from tests.testing.disk_kit import run

PART = random.Random(0).randbytes(PIECE // 3)  # nothing makes it smaller
PARTS = 40


class Large(Registers):
    """A state machine with a large state that is restored in one step."""

    def snapshot_parts(self) -> Iterator[Any]:
        yield self.applied
        for _ in range(PARTS):
            yield PART

    def restore_parts(self, parts: Iterator[Any]) -> Iterator[None] | None:
        self.applied = next(parts)
        assert list(parts) == [PART] * PARTS
        return None


class InSteps(Large):
    """The same state machine, restored part by part."""

    newest = -1  # snapshot that has been begun
    on_begun: Callable[[], None] | None = None

    def restore_parts(self, parts: Iterator[Any]) -> Iterator[None]:
        self.newest = applied = next(parts)
        if self.on_begun is not None:
            self.on_begun()
        for part in parts:
            assert part == PART
            yield
            assert self.newest == applied, "two at once"
        self.applied = applied


class SlowDevice:
    """A disk whose device answers only while `go_on` is set. It counts the bytes that were read
    before they were fetched.
    """

    def __init__(self, disk: SimDisk) -> None:
        self._disk = disk
        self.go_on = asyncio.Event()
        self.go_on.set()
        self.unfetched = 0

    def __getattr__(self, name: str) -> Any:
        return getattr(self._disk, name)

    def open(self, name: str, *, create: bool = False) -> Any:
        return SlowFile(self, self._disk.open(name, create=create))


class SlowFile:
    def __init__(self, device: SlowDevice, file: Any) -> None:
        self._device = device
        self._file = file
        self._fetched = 0

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)

    def read(self, offset: int, size: int) -> bytes:
        self._device.unfetched += max(0, min(offset + size, self._file.size) - self._fetched)
        return self._file.read(offset, size)

    def fetch(self, offset: int, size: int) -> asyncio.Future[bytes]:
        async def fetched() -> bytes:
            await self._device.go_on.wait()
            data: bytes = await self._file.fetch(offset, size)
            assert offset <= self._fetched, "a gap"
            self._fetched = max(self._fetched, offset + len(data))
            return data

        return asyncio.ensure_future(fetched())


async def saved(files: Snapshots, machine: Registers, index: int) -> SnapshotMeta:
    """Take a snapshot of a machine that has applied entries up to `index`."""
    applier = Applier(machine, Configuration())
    for number in range(1, index + 1):
        applier.apply(Entry(number, 1, EntryKind.NOOP, b""))
    machine.applied = index
    pieces = [piece() if callable(piece) else piece for piece in applier.parts()]
    return await files.save(index, 1, Configuration(), pieces)


@pytest.mark.parametrize("machine", [Large, InSteps])
def test_what_is_restored_has_been_fetched_beside_the_loop(machine: Callable[[], Large]) -> None:
    async def main(disk: SimDisk) -> None:
        device = SlowDevice(disk)
        files = Snapshots(device, 1)
        meta = await saved(files, machine(), 5)
        applier = Applier(restored := machine(), Configuration())
        await restore(applier, files, meta, lambda: True)
        assert (restored.applied, applier.index) == (5, 5)
        assert device.unfetched == 0

    run(main)


class Repeating(Registers):
    """Its state compresses well. A guard fails if two snapshots are restored at the same time."""

    begun = 0  # restores
    guarded = False

    def snapshot_parts(self) -> Iterator[Any]:
        yield from [[self.applied, "the same again " * 30_000]] * PARTS

    def restore_parts(self, parts: Iterator[Any]) -> Iterator[None]:
        assert not self.guarded
        self.guarded = True
        self.begun += 1
        try:
            for applied, _ in parts:
                self.applied = applied
                yield
        finally:
            self.guarded = False


class Piped:
    """The snapshots of a machine, and the messages that its member would get."""

    def __init__(self, files: Snapshots, machine: Registers) -> None:
        self.told: list[asyncio.Future[Any]] = []
        pipe = lambda each: self.told.append(asyncio.ensure_future(each))  # noqa: E731
        applier = Applier(machine, Configuration())
        applier.apply(Entry(1, 1, EntryKind.NOOP, b""))
        self.snapshots = Snapshotting(applier, files, pipe, print)


def test_it_is_compressed_and_unpacked_beside_the_loop(monkeypatch: pytest.MonkeyPatch) -> None:
    offload, in_background = SimDisk.offload, []

    def noted(disk: SimDisk, work: Any, *, background: bool = False) -> asyncio.Future[Any]:
        in_background.append(background)
        return offload(disk, work, background=background)

    async def main(disk: SimDisk) -> None:
        piped = Piped(Snapshots(disk, 1), machine := Repeating())
        machine.applied = 5
        piped.snapshots.take()
        [taken] = await asyncio.gather(*piped.told)
        assert in_background == [True] * PARTS
        machine.applied = 0
        piped.snapshots.restore(taken.meta)
        await piped.told[1]
        assert in_background == [True] * PARTS + [False] * PARTS, "somebody waits for it"
        assert machine.applied == 5

    monkeypatch.setattr(SimDisk, "offload", noted)
    run(main)


@pytest.mark.slow
def test_one_that_is_being_unpacked_lets_go_of_the_state_before_a_newer_one_has_it() -> None:
    async def main(disk: SimDisk) -> None:
        files = Snapshots(disk, 1)
        old, new = [await saved(files, Repeating(), index) for index in (5, 9)]
        for pause in range(20):
            piped = Piped(files, machine := Repeating())
            piped.snapshots.restore(old)
            await asyncio.sleep(pause / 1_000)
            piped.snapshots.restore(new)
            assert await asyncio.gather(*piped.told) == [Restored(old), Restored(new)]
            assert (machine.applied, machine.guarded) == (9, False)
        assert machine.begun == 2

    run(main)


def test_a_state_that_cannot_be_compressed_is_not_taken_and_leaves_nothing(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def full(*_: object) -> bytes:
        raise MemoryError

    async def main(disk: SimDisk) -> None:
        piped = Piped(Snapshots(disk, 1), Repeating())
        piped.snapshots.take()
        assert await piped.told[0] == NotTaken("MemoryError: ")
        assert disk.names() == []

    monkeypatch.setattr(snapshot_codec, "_block", full)
    run(main)


@pytest.mark.parametrize("begun", [False, True])
def test_one_that_waits_for_the_device_gives_way_to_a_newer_one(begun: bool) -> None:
    async def main(disk: SimDisk) -> None:
        device = SlowDevice(disk)
        files = Snapshots(device, 1)
        old, new = [await saved(files, InSteps(), index) for index in (5, 9)]
        applier = Applier(machine := InSteps(), Configuration())
        pipes: list[asyncio.Future[Any]] = []
        snapshots = Snapshotting(
            applier, files, lambda each: pipes.append(asyncio.ensure_future(each)), print
        )
        if begun:
            machine.on_begun = device.go_on.clear
        else:
            device.go_on.clear()
        snapshots.restore(old)
        await asyncio.sleep(0.1)
        snapshots.restore(new)
        await asyncio.sleep(0.1)
        assert (machine.newest, machine.applied) == (5 if begun else -1, 0)
        machine.on_begun = None
        device.go_on.set()
        assert await asyncio.gather(*pipes) == [Restored(old), Restored(new)]
        assert (machine.applied, applier.index) == (9, 9)

    run(main)


def test_a_device_that_fails_is_told_of() -> None:
    async def main(disk: SimDisk) -> None:
        files = Snapshots(disk, 1)
        meta = await saved(files, InSteps(), 5)
        disk.fail_next("read")
        with pytest.raises(StorageError):
            await restore(Applier(InSteps(), Configuration()), files, meta, lambda: True)

    run(main)


class Chunks:
    """A `Snapshotting` with a list of the messages to its member."""

    def __init__(self, files: Snapshots) -> None:
        self.told: list[Any] = []
        self.piped: list[Any] = []
        applier = Applier(InSteps(), Configuration())
        self.snapshots = Snapshotting(applier, files, self.piped.append, self.told.append)

    def store(self, meta: SnapshotMeta, count: int) -> None:
        for at in range(0, count * PIECE, PIECE):
            self.snapshots.store(ChunkToStore(meta, at, bytes(PIECE)))

    async def error(self) -> None:
        [failed] = self.piped
        with pytest.raises(StorageError):
            await failed
        self.piped.clear()


def on_its_way(index: int) -> SnapshotMeta:
    return SnapshotMeta(index, 1, Configuration(), 10 * PIECE, 0)


def test_the_member_hears_of_a_chunk_that_could_not_be_stored_or_read() -> None:
    async def main(disk: SimDisk) -> None:
        files = Snapshots(disk, 1)
        whole = await saved(files, InSteps(), 5)
        chunks = Chunks(files)
        disk.fail_next("sync")
        chunks.store(on_its_way(9), 2)
        await asyncio.sleep(1.0)
        assert chunks.told == [ChunkStored(on_its_way(9), PIECE)]  # said while there was room
        await chunks.error()
        disk.fail_next("read")
        chunks.snapshots.fetch("a", ChunkToSend("b", 1, whole, 0, 100))
        await asyncio.sleep(1.0)
        await chunks.error()

    run(main)


def test_a_member_that_is_gone_is_told_nothing() -> None:
    async def main(disk: SimDisk) -> None:
        files = Snapshots(disk, 1)
        whole = await saved(files, InSteps(), 5)
        chunks = Chunks(files)
        chunks.snapshots.fetch("a", ChunkToSend("b", 1, whole, 0, 100))
        chunks.snapshots.close()
        await asyncio.sleep(1.0)
        assert not chunks.told

    run(main)


def test_a_chunk_of_a_snapshot_that_was_given_up_may_fail() -> None:
    async def main(disk: SimDisk) -> None:
        chunks = Chunks(Snapshots(disk, 1))
        disk.fail_next("sync")
        chunks.store(on_its_way(5), 2)
        chunks.store(on_its_way(9), 1)
        await asyncio.sleep(1.0)
        assert not chunks.piped
        assert chunks.told == [ChunkStored(on_its_way(index), PIECE) for index in (5, 9)]

    run(main)


async def test_one_that_was_given_up_may_begin_anew_while_its_chunks_are_stored(
    tmp_path: Path,
) -> None:
    disk = OsDisk(tmp_path)
    chunks = Chunks(Snapshots(disk, 1))
    chunks.store(on_its_way(5), 6)
    [given_up] = disk._files
    chunks.store(on_its_way(5), 1)
    await eventually(lambda: not given_up._jobs)
    for _ in range(9):
        await asyncio.sleep(0)  # they are told of it in turns of their own
    assert not chunks.piped
    assert chunks.told == 2 * [ChunkStored(on_its_way(5), PIECE)]  # of each its first
    disk.close()
