"""The interface to a disk that journals are written against, and its guarantees.

Three rules hold. Programs often forget the second and the third:

1. Written data can be read back at once, but survives a crash only after `await file.sync()`.
2. Creating, removing or renaming a file survives a crash only after `await disk.sync_names()`;
  syncing the file is not enough.
3. Without a sync, any part of the changes may survive a crash: later changes without earlier ones,
  and the start of a write without its end.

Operations that the system's cache can serve are plain calls; operations that wait for the device
are awaited. `store` and `fetch` are for large amounts of data and work outside of the event loop;
`offload` is for processing such data before or after. All methods are called on the loop's thread.
For simulations there is `holon_actors.testing.SimDisk`.

A *journal* is a log in files, such as that of a Raft group.
"""

import asyncio
import re
from collections.abc import Callable
from typing import Protocol, TypeAlias, TypeVar

from holon_actors.storage.errors import InvalidFileName
from holon_actors.storage.group_commit import Told

Buffer: TypeAlias = bytes | bytearray | memoryview
T = TypeVar("T")

_NAME = re.compile(r"[A-Za-z0-9_-][A-Za-z0-9_.-]{0,199}")


class File(Protocol):
    """An open file. All methods raise `StorageError`, and `StorageClosed` after `close`."""

    @property
    def name(self) -> str:
        """The name under which the file was opened."""
        ...

    @property
    def size(self) -> int:
        """The size of the file in bytes."""
        ...

    def read(self, offset: int, size: int) -> bytes:
        """Return up to `size` bytes from `offset` on; fewer, or none, only at the end of the
        file.
        """
        ...

    def write(self, offset: int, data: Buffer) -> None:
        """Write data at an offset, over existing data. A gap before the offset reads as zeros.

        Raises `DiskFull`.
        """
        ...

    def append(self, data: Buffer) -> int:
        """Write data at the end of the file, and return its offset. Raises `DiskFull`."""
        ...

    def truncate(self, size: int) -> None:
        """Cut the file to `size` bytes, or lengthen it with zeros."""
        ...

    def sync(self) -> asyncio.Future[None]:
        """Wait until the current content of the file survives a crash. Raises `SyncFailed`, at once
        or when awaited.

        Callers that wait at the same time share one sync.
        """
        ...

    def sync_then(self, told: Told) -> None:
        """Like `sync`, but call `told` on completion instead of returning a future. The call is
        made in a later iteration of the event loop, the one in which the sync completes.
        Raises `SyncFailed` if `sync` would raise it at once.
        """
        ...

    def store(self, offset: int, data: Buffer, *, keep: bool = True) -> asyncio.Future[None]:
        """Start to write a large amount of data at an offset, in pieces. The future completes when
        all of it survives a crash, and raises what `write` and `sync` raise.

        With `keep=False` the data does not stay in the page cache. Reading it then needs the
        device, but storing takes little memory, and is much faster where a virtual machine first
        has to get that memory from its host.

        Until the future completes, the data must not change, and reads of this range may return old
        or new bytes. If one store fails, stores that ran at the same time may not report an error:
        rely on none of them.
        """
        ...

    def fetch(self, offset: int, size: int) -> asyncio.Future[bytes]:
        """Start to read like `read`, outside of the event loop. Fetches complete in the order in
        which they were started.

        For a while, the data stays in the page cache, where `read` finds it without the device.
        """
        ...

    def close(self) -> None:
        """Close the file without a sync. Stores and fetches that were started still complete; a
        store that is not durable yet may raise `StorageClosed`.
        """
        ...


class Disk(Protocol):
    """A directory of files, without subdirectories.

    All methods raise `StorageError`, `StorageClosed` after `close`, and `InvalidFileName`.
    """

    def open(self, name: str, *, create: bool = False) -> File:
        """Open the file with this name. With `create`, a missing file is created empty.

        Raises `FileMissing`.
        """
        ...

    def exists(self, name: str) -> bool:
        """Return whether a file with this name exists."""
        ...

    def names(self) -> list[str]:
        """Return the names of all files, sorted."""
        ...

    def remove(self, name: str) -> None:
        """Remove a file. Open `File` objects of it can still be used. Raises `FileMissing`."""
        ...

    def rename(self, old: str, new: str) -> None:
        """Rename a file, replacing any file with the new name. After a crash the new name belongs
        to the old or the new file, never to none. Raises `FileMissing`.
        """
        ...

    def sync_names(self) -> asyncio.Future[None]:
        """Wait until all file names survive a crash as they are now. Raises the errors of
        `File.sync`.
        """
        ...

    def offload(self, work: Callable[[], T], *, background: bool = False) -> asyncio.Future[T]:
        """Start `work`, a plain function such as a compression, in a thread. The future has its
        result or exception. The data that it works on must not change meanwhile.

        Use it for work that takes much longer than an iteration of the event loop and mostly runs
        without the GIL. With `background`, the work gets only a small share of a busy CPU: for
        results that nothing waits for.
        """
        ...

    def close(self) -> None:
        """Close the directory and all of its files, without a sync."""
        ...


def checked_name(name: str) -> str:
    """Return the name if a file may have it. Raises `InvalidFileName`, also for names that lead out
    of the directory.
    """
    if not _NAME.fullmatch(name):
        raise InvalidFileName(name)
    return name


def check_range(offset: int, size: int) -> None:
    """Raise ValueError if the offset or the size is negative."""
    if offset < 0 or size < 0:
        raise ValueError(f"{size} bytes at offset {offset}: size and offset must not be negative")
