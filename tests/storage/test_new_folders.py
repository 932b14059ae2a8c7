"""A new folder is there after a crash, with all that it is in."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

import pytest

from holon_actors.distributed.consensus.storage import LogStore
from holon_actors.storage import OsDisk, SyncFailed, _fsync
from holon_actors.storage.os_disk import make_directory


class Device:
    """Knows which folders were synced. `crash` removes all below `root` whose name was not."""

    def __init__(self, root: Path) -> None:
        self.root = root
        self.synced: dict[int, set[str]] = {}  # the names in each folder at its last sync
        self.fails = False

    def flush(self, fd: int, names: bool = False) -> int:
        if names:
            if self.fails:
                return 5
            self.synced[os.fstat(fd).st_ino] = set(os.listdir(fd))
        return 0

    def crash(self) -> None:
        for folder, folders, files in os.walk(self.root):
            durable = self.synced.get(Path(folder).stat().st_ino, set())
            for name in {*folders, *files} - durable:
                path = Path(folder, name)
                shutil.rmtree(path) if path.is_dir() else path.unlink()
            folders[:] = [name for name in folders if name in durable]


@pytest.fixture
def device(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Device:
    device = Device(tmp_path)
    monkeypatch.setattr(_fsync, "flush", device.flush)
    monkeypatch.setattr("holon_actors.storage.os_disk.flusher_of", _fsync.ThreadFlusher)
    return device


async def test_a_log_in_a_new_folder_of_a_new_folder_survives_a_crash(device: Device) -> None:
    folder = device.root / "new" / "newer" / "newest"
    disk = OsDisk(folder)
    store = await LogStore.open(disk, "a")
    store.log("orders").found(3, 7)
    await store.log("orders").sync()
    device.crash()
    disk.close()

    disk = OsDisk(folder)
    assert (await LogStore.open(disk, "a")).groups == ("orders",)
    disk.close()


async def test_a_folder_whose_parent_cannot_be_synced_promises_nothing(device: Device) -> None:
    disk = OsDisk(device.root / "new")
    device.fails = True
    with pytest.raises(SyncFailed):
        await disk.sync_names()
    disk.close()


async def test_folders_that_were_there_are_not_synced(device: Device) -> None:
    disk = OsDisk(device.root)
    await disk.sync_names()
    disk.close()
    assert list(device.synced) == [device.root.stat().st_ino]


def test_the_folders_to_sync_are_those_that_have_a_new_one_in_them(tmp_path: Path) -> None:
    assert make_directory(tmp_path / "a" / "b") == [tmp_path / "a", tmp_path]
    assert make_directory(tmp_path / "a" / "b") == []
    assert (tmp_path / "a" / "b").stat().st_mode & 0o777 == 0o700


async def test_a_folder_in_one_that_forbids_reading_can_be_used(tmp_path: Path) -> None:
    parent = tmp_path / "parent"
    parent.mkdir(mode=0o300)
    disk = OsDisk(parent / "new")
    await disk.sync_names()
    disk.close()
    parent.chmod(0o700)
