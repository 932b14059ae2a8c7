"""Further descriptors of an open file, for readers that must not move the position of another."""

from __future__ import annotations

import os
import struct
import sys
from collections.abc import Callable
from contextlib import suppress
from io import FileIO
from stat import S_ISREG
from types import FrameType, FunctionType
from typing import Any
from weakref import finalize

from holon_actors.util.flow_warnings import warn_once

_LOCK = struct.Struct("hhqqi4x")  # `struct flock`, which ends with the process id
_LOCK_ENDED = "a lock on a file has ended with the reader that took it; lock the file beforehand"


class Descriptor(int):
    """A descriptor with a position of its own. It is open while something refers to it."""

    file: Any
    identity: os.stat_result
    at: int  # the position in the file that it had when it was last looked at

    def __reduce__(self) -> tuple[type, tuple[int]]:
        return int, (int(self),)

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if is_finalizing() or not self.is_open():
            return
        if _has_record_lock(self):  # which closing any descriptor of the file releases
            finalize(self.file, os.close, int(self))
            return
        if b"lock:" in _state_of(self):
            warn_once(_LOCK_ENDED)
        os.close(self)

    def is_open(self) -> bool:
        """Return False if its user has closed it. Another file may have its number then."""
        with suppress(OSError):
            return os.path.samestat(os.fstat(self), self.identity) and not os.get_blocking(self)
        return False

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
    """Return another descriptor. None outside of Linux, for a locked or a special file, and if the
    process has used half of its descriptors.
    """
    with suppress(OSError, TypeError):
        state, identity = _state_of(shared := file.fileno()), os.fstat(shared)
        if b"flags:" not in state or b"lock:" in state or not S_ISREG(identity.st_mode):
            return None
        if _has_record_lock(shared):
            return None
        flags = int(state.partition(b"flags:")[2].split()[0], 8)
        access = flags & (os.O_ACCMODE | os.O_APPEND | os.O_SYNC)
        access |= os.O_NONBLOCK  # has no effect on a file, and marks it for `is_open`
        own = Descriptor(os.open(f"/proc/self/fd/{shared:d}", access))
        own.file, own.identity, own.at = file, identity, 0
        os.set_inheritable(own, os.get_inheritable(shared))
        return own if own < os.sysconf("SC_OPEN_MAX") // 2 else None
    return None


def may_lock(caller: FrameType) -> bool:
    """Return whether the caller of `fileno` seems to lock the file, itself or with a function. It
    needs the file's own descriptor then, as the locks of two descriptors wait for each other.
    """
    names = {*caller.f_code.co_names}
    for each in [*map(caller.f_globals.get, names)]:
        names.update(each.__code__.co_names if type(each) is FunctionType else ())
    is_of_library = str(caller.f_globals.get("__name__")).startswith("portalocker")
    return is_of_library or not names.isdisjoint(("flock", "lockf"))


def _offset_of(at: int) -> int:
    return at % 2**64  # a text file has the state of its decoder in the other bits


def _has_record_lock(descriptor: int) -> bool:
    """Return whether this process holds a lock of `lockf` on the file, through any descriptor."""
    import fcntl  # noqa: PLC0415

    with suppress(OSError, AttributeError):
        query = _LOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)
        found = fcntl.fcntl(descriptor, fcntl.F_OFD_GETLK, query)
        return bool(_LOCK.unpack(found)[-1] == os.getpid())
    return False


def _state_of(descriptor: int) -> bytes:
    with suppress(OSError), FileIO(f"/proc/self/fdinfo/{descriptor:d}") as state:
        return state.read()
    return b""
