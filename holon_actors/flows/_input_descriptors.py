"""Further descriptors of an open file, for readers that must not move the position of another.

A program may keep only the number of one, as in "/dev/fd/7", so each is closed with its file.
"""

from __future__ import annotations

import os
import struct
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from io import FileIO
from pathlib import Path
from stat import S_ISREG
from types import FrameType, FunctionType
from typing import Any, ClassVar
from weakref import ref

from holon_actors.util.flow_warnings import warn_once

_LOCK = struct.Struct("hhqqi4x")  # `struct flock`, which ends with the process id
_LOCK_ENDED = "a lock on a file has ended with the reader that took it; lock the file beforehand"
_COPIED = "a copy of a file's descriptor keeps the position of an earlier attempt; pass a path"
_CLOSED = (
    "with many files open, descriptors of finished readers are closed; do not keep their numbers"
)
_WRAPPED = ("_file", "buffer", "raw", "file")  # the attributes of a file that hold the inner one
_RELEASED_MAX = 1024


class _Numbers:
    """The further descriptors of a raw file. This replaces its `close`, to close them too."""

    released: ClassVar[dict[int, ref[_Numbers]]] = {}  # which no `Descriptor` has, oldest first

    def __init__(self, raw: FileIO) -> None:
        self._raw, self.identity = raw, os.fstat(raw.fileno())
        self.owners: dict[int, object] = {}  # by number, the `token` of its latest `Descriptor`

    def __call__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        self._raw.__dict__.pop("close", None)
        for number in () if is_finalizing() else [*self.owners]:
            self.released.pop(number, None)
            self._close(number, keeps_locks=not self._raw.closefd)
        self._raw.close()

    def _close(self, number: int, *, keeps_locks: bool) -> None:
        if keeps_locks and _has_record_lock(number):  # which closing any descriptor releases
            return
        if self.owners.pop(number, None) and self.is_of_file(number):
            os.close(number)

    def is_of_file(self, number: int) -> bool:
        """Return False if its user has closed a descriptor. Another file may have its number."""
        with suppress(OSError):
            return os.path.samestat(os.fstat(number), self.identity)
        return False

    def add(self, new: int) -> int | None:
        """Take over a descriptor, and return its number. None if the process is short of them.
        With many released ones, the oldest of this file is used again, or that of another closed.
        """
        self.released.pop(new, None)  # if its user has closed it
        limit, released = os.sysconf("SC_OPEN_MAX"), [*self.released.items()]
        most = min(limit // 16, _RELEASED_MAX) if new < limit // 2 else 0
        own = [number for number, of in released if of() is self]
        for old in own[:-1] if len(released) >= most // 2 else ():
            if self.released.pop(old, None) and old in self.owners and self.is_of_file(old):
                os.dup2(new, old, inheritable=False)
                os.close(new)
                return old
        for old, of in released[: max(len(released) + 1 - most, 0)]:
            if self.released.pop(old, None) and (numbers := of()) is not None:
                warn_once(_CLOSED)
                numbers._close(old, keeps_locks=True)
        if new < limit - limit // 8:
            return new
        os.close(new)
        return None


class Descriptor(int):
    """A further descriptor of a file. It has a position of its own, or that of its `origin`."""

    file: Any  # which stays open as long as this is referred to
    numbers: _Numbers
    token: object
    origin: int | None
    at: int  # the position in the file that it had when it was last looked at

    def __reduce__(self) -> tuple[type, tuple[int]]:
        return int, (int(self),)

    def __del__(self, is_finalizing: Callable[[], bool] = sys.is_finalizing) -> None:
        if is_finalizing() or self.numbers.owners.get(self) is not self.token:
            return
        if not self.is_open():
            self.numbers.owners.pop(self, None)
            return
        if self.origin is None and b"lock:" in (state := _state_of(self)) and b"POSIX" not in state:
            warn_once(_LOCK_ENDED)  # or a lock through another descriptor would wait for it
            _unlock(self)
        self.numbers.released[int(self)] = ref(self.numbers)

    def is_open(self) -> bool:
        """Return False if it was closed, by its user or with its file."""
        return self.numbers.owners.get(self) is self.token and self.numbers.is_of_file(self)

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

    def drop_buffer(self, file: Any) -> None:
        """Move a shared position back from where `file` has read ahead, unless it is in use."""
        with suppress(OSError):  # a text file has no position while it is iterated
            before, at = os.lseek(self, 0, os.SEEK_CUR), file.tell()
            if os.lseek(self, 0, os.SEEK_CUR) == before != _offset_of(at):
                rewind(file, at)

    def separate(self) -> bool:
        """Stop sharing the position of its origins. As a subprocess may have inherited this one,
        it is they that are opened again. Returns False if that is not possible.
        """
        if not (origins := [*self._origins()]):
            return True
        if (new := _reopened(self)) is None:
            return False
        self.at = os.lseek(new, os.lseek(self, 0, os.SEEK_CUR), os.SEEK_SET)
        for each in origins:
            os.dup2(new, each, os.get_inheritable(each))
        os.close(new)
        self.origin = None
        if os.get_inheritable(self) or self._has_copy():  # the former came from the parent process
            warn_once(_COPIED)
        return True

    def _origins(self) -> Iterator[int]:
        origin = self.origin if self.is_open() else None
        while origin is not None and self.numbers.is_of_file(origin):
            yield origin
            origin = getattr(origin, "origin", None)

    def _has_copy(self) -> bool:
        """Return whether the program has a descriptor with the same position. Those share a flag
        too, which has no effect on a file.
        """
        numbers = {int(each.name) for each in Path("/proc/self/fd").iterdir()}
        alike = [*filter(self.numbers.is_of_file, numbers.difference(self.numbers.owners))]
        with suppress(OSError):  # another thread has closed one
            for _ in range(8):  # another thread may do the same with its own
                os.set_blocking(self, flag := not os.get_blocking(self))
                alike = [each for each in alike if os.get_blocking(each) == flag]
            return bool(alike)
        return False


def further_descriptor(file: Any, origin: int | None) -> Descriptor | None:
    """Return a copy of `origin`, or without that a descriptor with its own position. None outside
    of Linux, for a locked, compressed or special file, and if the process is short of descriptors.
    """
    with suppress(OSError, TypeError):
        shared, raw = file.fileno(), _raw_file(file)
        if raw is None or (new := _reopened(shared)) is None:
            return None
        numbers = vars(raw).setdefault("close", _Numbers(raw))
        if type(numbers) is not _Numbers or not numbers.is_of_file(new):
            os.close(new)
            return None
        if (number := numbers.add(new if origin is None else os.dup2(origin, new, False))) is None:
            return None
        own = Descriptor(number)
        own.file, own.numbers, own.origin, own.at = file, numbers, origin, 0
        own.token = numbers.owners[number] = object()
        os.set_inheritable(own, os.get_inheritable(shared))
        return own
    return None


def rewind(file: Any, at: int) -> None:
    """Move a file to a position. Its descriptor moves too, which a program may read from."""
    if _raw_file(file) is not None:
        with suppress(OSError):  # a file of the kernel has no end
            file.seek(0, os.SEEK_END)  # or the next `seek` may move only within the buffer
    file.seek(at)


def _raw_file(file: Any) -> FileIO | None:
    """Return the file of the operating system whose position a file has, if there is one."""
    for _ in range(8):
        if file is None or issubclass(type(file), FileIO):
            return file  # type: ignore[no-any-return]
        file = next((getattr(file, name) for name in _WRAPPED if hasattr(file, name)), None)
    return None


def _reopened(descriptor: int) -> int | None:
    """Open a file again, unless it is locked: closing any descriptor releases a record lock."""
    state = _state_of(descriptor)
    if b"flags:" not in state or b"lock:" in state or _has_record_lock(descriptor):
        return None
    flags = int(state.partition(b"flags:")[2].split()[0], 8)
    kept = os.O_ACCMODE | os.O_APPEND | os.O_SYNC | os.O_DIRECT | os.O_NONBLOCK
    with suppress(OSError):
        if S_ISREG(os.fstat(descriptor).st_mode):
            return os.open(f"/proc/self/fd/{descriptor:d}", flags & kept)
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


def _unlock(descriptor: int) -> None:
    import fcntl  # noqa: PLC0415

    fcntl.flock(descriptor, fcntl.LOCK_UN)
    fcntl.fcntl(descriptor, fcntl.F_OFD_SETLK, _LOCK.pack(fcntl.F_UNLCK, os.SEEK_SET, 0, 0, 0))


def _state_of(descriptor: int) -> bytes:
    with suppress(OSError), FileIO(f"/proc/self/fdinfo/{descriptor:d}") as state:
        return state.read()
    return b""
