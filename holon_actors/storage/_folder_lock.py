"""The lock of a folder, which ends with the process that has taken it.

The lock (`flock`) belongs to the open file, and a fork has the same open file. It would stay locked
for as long as the fork lives, also after the process itself was killed. So each forked process
closes its copy at once. Programs that are started never get one, as the file is closed by `exec`.

A record lock (`fcntl`) is not passed on to forks, but does not keep out another disk of the same
process, nor a process that uses `flock`, as older versions do.
"""

from __future__ import annotations

import errno
import fcntl
import os
from pathlib import Path

from holon_actors.storage.errors import DiskLocked

__all__ = ["FolderLock"]

_LOCK = ".lock"  # `checked_name` allows no such name
_FILE_MODE = 0o600


class FolderLock:
    """The lock of a folder, until `release` is called or this process ends. Raises `DiskLocked` if
    the folder is locked already, and `OSError`.
    """

    def __init__(self, folder: Path) -> None:
        fd = os.open(folder / _LOCK, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, _FILE_MODE)
        self._fd: int | None = fd
        _held.add(self)  # first, as another thread may fork at any time
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except OSError as error:
            self.leave()
            if error.errno != errno.EWOULDBLOCK:
                raise
            reason = "the directory is in use by another process, or another disk in this process"
            raise DiskLocked(str(folder), "lock", errno.EAGAIN, reason) from None

    def release(self) -> None:
        """Unlock the folder."""
        if self._fd is not None:
            fcntl.flock(self._fd, fcntl.LOCK_UN)  # also for a copy that some fork has kept
            self.leave()

    def leave(self) -> None:
        """Close the file of this process only."""
        _held.discard(self)
        if self._fd is not None:
            os.close(self._fd)
            self._fd = None


# The locks of this process. Only forked processes read this.
_held: set[FolderLock] = set()


def _leave_all() -> None:
    for lock in tuple(_held):
        lock.leave()


os.register_at_fork(after_in_child=_leave_all)
