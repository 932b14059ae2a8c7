"""Further descriptors of an open file, for readers that must not move the position of another."""

from __future__ import annotations

import os
from contextlib import suppress
from io import FileIO
from stat import S_ISREG
from typing import Any
from weakref import finalize

LOCKING = frozenset({"flock", "lockf"})  # a caller of these needs the file's own descriptor


class Descriptor(int):
    """A descriptor with a position of its own. It is open while something refers to it."""

    file: Any
    at: int  # the position in the file that it had when it was last looked at

    def __reduce__(self) -> tuple[type, tuple[int]]:
        return int, (int(self),)

    def __del__(self) -> None:
        with suppress(OSError):  # its user has closed it
            if not self.file.closed and (_is_locked(self) or _is_locked(self.file.fileno())):
                finalize(self.file, os.close, int(self))  # as that releases the lock
            else:
                os.close(self)

    def has_moved(self) -> bool:
        """Return whether it was used to read, write or seek. Updates `at`."""
        before, now = _offset_of(self.at), os.lseek(self, 0, os.SEEK_CUR)
        self.at = self.at if now == before else now
        return now != before

    def move(self, at: int) -> None:
        """Follow the file to a position. If that is the same, a subprocess reads on undisturbed."""
        if at != self.at:
            os.lseek(self, _offset_of(at), os.SEEK_SET)
            self.at = at


def reopened(file: Any) -> Descriptor | None:
    """Return another descriptor. None outside of Linux, and for a locked or a special file."""
    shared = file.fileno()
    with suppress(OSError, AttributeError, TypeError):
        if S_ISREG(os.fstat(shared).st_mode) and not (file.closed or _is_locked(shared)):
            flags = int(_state_of(shared).partition(b"flags:")[2].split()[0], 8)
            access = flags & (os.O_ACCMODE | os.O_APPEND | os.O_SYNC)
            own = Descriptor(os.open(f"/proc/self/fd/{shared}", access))
            own.file, own.at = file, 0
            return own
    return None


def _offset_of(at: int) -> int:
    return at % 2**64  # a text file has the state of its decoder in the other bits


def _is_locked(descriptor: int) -> bool:
    return b"lock:" in _state_of(descriptor)


def _state_of(descriptor: int) -> bytes:
    with FileIO(f"/proc/self/fdinfo/{descriptor:d}") as state:
        return state.read()
