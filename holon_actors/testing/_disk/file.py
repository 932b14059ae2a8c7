"""An open file of a simulated disk.

`DiskState` has the content, and an `Inode` is one file in it. The `Device` decides on delays and
failures. A file is *poisoned* once a sync of it has failed: every further sync then fails too,
until a crash. A `Told` is a callback that gets the error of a sync, or None.
"""

import asyncio
import errno
from collections.abc import Callable
from functools import partial
from typing import Any

from holon_actors.storage import DiskFull, StorageClosed, StorageError, SyncFailed
from holon_actors.storage.background import end_of
from holon_actors.storage.disk import Buffer, check_range
from holon_actors.storage.group_commit import SharedSync, Told, conclude
from holon_actors.testing._disk.device import Device
from holon_actors.testing._disk.state import DiskState, Inode, Truncate, Write


class SimFile:
    """An open file, the counterpart of `OsFile`. `usable()` returns False once the disk has closed
    the file.
    """

    def __init__(
        self,
        state: DiskState,
        device: Device,
        inode: Inode,
        name: str,
        path: str,
        usable: Callable[[], bool],
    ) -> None:
        self.name = name
        self._state = state
        self._device = device
        self._inode = inode
        self._path = path
        self._usable = usable
        self._sync = SharedSync(self._start_sync, self._synced)

    @property
    def size(self) -> int:
        self._must_be_open("size")
        return len(self._inode.content)

    def read(self, offset: int, size: int) -> bytes:
        check_range(offset, size)
        self._must_be_open("read")
        self._device.check("read", self._path)
        end = min(offset + size, len(self._inode.content))
        if offset < end and self._device.chance("rot", self._device.profile.rot):
            place = offset + self._device.draw("rot at", end - offset)
            self._inode.flip(place, self._device.draw("rot bit", 8))
        return bytes(self._inode.content[offset:end])

    def write(self, offset: int, data: Buffer) -> None:
        check_range(offset, 0)
        self._must_be_open("write")
        self._device.check("write", self._path)
        content = bytes(data)
        fitting = content[: self._room(offset, len(content))]
        if fitting:
            self._inode.change(Write(self._state.next_number(), offset, fitting))
        if len(fitting) < len(content):
            raise DiskFull(self._path, "write", errno.ENOSPC)

    def append(self, data: Buffer) -> int:
        offset = self.size
        self.write(offset, data)
        return offset

    def truncate(self, size: int) -> None:
        check_range(0, size)
        self._must_be_open("truncate")
        self._device.check("truncate", self._path)
        self._inode.change(Truncate(self._state.next_number(), size))

    def sync(self) -> asyncio.Future[None]:
        self._must_be_sound("sync")
        return self._sync.wait()

    def sync_then(self, told: Told) -> None:
        self._must_be_sound("sync")
        self._sync.then(told)

    def store(self, offset: int, data: Buffer, *, keep: bool = True) -> asyncio.Future[None]:
        check_range(offset, 0)
        self._must_be_sound("store")
        try:
            self.write(offset, data)
        except StorageError as error:
            return _failed(error)
        ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._start_sync(partial(self._stored, ended))
        return ended

    def fetch(self, offset: int, size: int) -> asyncio.Future[bytes]:
        try:
            data = self.read(offset, size)
        except StorageError as error:
            return _failed(error)
        ended: asyncio.Future[bytes] = asyncio.get_running_loop().create_future()
        ended.set_result(data)
        return ended

    def close(self) -> None:
        self._usable = _never

    def _must_be_open(self, operation: str) -> None:
        if not self._usable():
            raise StorageClosed(self._path, operation)

    def _must_be_sound(self, operation: str) -> None:
        """Raise unless the file is open and no sync of it has failed."""
        self._must_be_open(operation)
        if self._inode.poisoned:
            raise SyncFailed(self._path, operation, errno.EIO, "an earlier sync of it failed")

    def _room(self, offset: int, size: int) -> int:
        """Return how many of `size` bytes fit at an offset."""
        capacity = self._device.profile.capacity
        if capacity is None:
            return size
        end = len(self._inode.content) + max(0, capacity - self._state.used)
        return max(0, min(size, end - offset))

    def _start_sync(self, ended: Told) -> None:
        self._must_be_open("sync")
        inode = self._inode
        number = self._state.number  # the sync covers only the changes up to this one
        self._device.begin_sync("sync", self._path, lambda: inode.settle(number), ended)

    def _synced(self, error: BaseException | None) -> None:
        if isinstance(error, SyncFailed):
            self._inode.poisoned = True

    def _stored(self, ended: asyncio.Future[None], error: BaseException | None) -> None:
        self._synced(error)
        conclude(ended, error)


def _failed(error: StorageError) -> asyncio.Future[Any]:
    ended: asyncio.Future[Any] = asyncio.get_running_loop().create_future()
    ended.set_exception(error)
    return end_of(ended)


def _never() -> bool:
    return False
