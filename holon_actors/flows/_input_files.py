"""Stand-ins for a file, each of which reads it from a position of its own."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from contextlib import suppress
from copy import copy
from functools import partial
from threading import Event, RLock
from types import FrameType
from typing import Any
from weakref import ref

from holon_actors.flows._input_descriptors import Descriptor, further_descriptor, may_lock, rewind
from holon_actors.flows._input_views import View, set_on_target
from holon_actors.util.flow_warnings import warn_once

_SHARED = "the %s of a file shares its position with other readers; to read from it, pass a path"


class FileReader(View):
    """A file with a position of its own. The latest one of a `Turns` has the real position."""

    _descriptor: Descriptor | None = None
    _is_refused = False  # a descriptor; one that came later would miss what it has read since
    _shared = ""  # the part of the file itself that it has given out, which bypasses its position

    def __init__(self, file: Any, at: int | None, lock: RLock, turns: Any = None) -> None:
        self._target, self._at, self._lock, self._turns = file, at, lock, turns and ref(turns)
        self._file: Any = file._file if issubclass(type(file), FileReader) else file

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        if hasattr(found, "seekable"):  # such as `raw`
            self._share(f"attribute {name!r}")
        return partial(self._call, found) if callable(found) else found

    def __reduce_ex__(self, protocol: Any) -> Any:
        self._target.seek(self.tell())
        return copy, (self._target,)

    @property
    def buffer(self) -> Any:
        """The bytes of a text file."""
        return self._target.buffer if self._is_last() else BufferReader(self)

    def fileno(self) -> int:
        """Return a descriptor that has the position of this reader, if the system can make one."""
        return self._fileno(sys._getframe(1))

    def _fileno(self, caller: FrameType) -> int:
        with self._lock:
            is_nested = self._at is None and issubclass(type(self._target), FileReader)
            shared: int = self._target._fileno(caller) if is_nested else self._file.fileno()
            if self._needs_descriptor() and not (self._is_refused or may_lock(caller)):
                if self._descriptor is None or not self._descriptor.is_open():
                    origin = shared if self._at is None else None
                    self._descriptor = further_descriptor(self._file, origin)
                    self._is_refused = self._descriptor is None
                if self._descriptor is not None:
                    if self._descriptor.origin is not None and self._at is None:
                        self._descriptor.drop_buffer(self._target)
                    self._call(self._file.fileno)  # which moves one with its own position
                    return self._descriptor
            self._share_descriptor()
            return shared

    def _needs_descriptor(self) -> bool:
        return not self._is_last()

    def _share_descriptor(self) -> None:
        if self._at is not None and not self._shared:  # later calls would undo its reads
            self._call(rewind, self._target, self.tell())
        self._share("descriptor")

    def _share(self, part: str) -> None:
        self._shared = part
        if self._at is not None:
            warn_once(_SHARED, part)

    def _is_last(self) -> bool:
        return self._at is None and self._turns() is None

    def _call(self, method: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        with self._lock:
            if (own := self._descriptor) is None or own.origin is not None or not own.is_open():
                return self._at_position(method, *args, **kwargs)
            if own.has_moved():
                self._at_position(self._target.seek, own.at)
            try:
                return self._at_position(method, *args, **kwargs)
            finally:
                with suppress(OSError):  # a text file has no position while it is iterated
                    own.move(self._target.tell() if self._at is None else self._at)

    def _at_position(self, method: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        if self._at is None:
            return method(*args, **kwargs)
        if (real := self._target.tell()) != self._at:
            self._target.seek(self._at)
        try:
            return method(*args, **kwargs)
        finally:
            self._at = self._target.tell()
            if self._turns:
                self._target.seek(real)

    def __iter__(self) -> Any:
        return self

    def __next__(self) -> Any:
        if line := self._call(self._target.readline):
            return line
        raise StopIteration


class BufferReader(FileReader):
    """The bytes of a text file, at the position of that file's reader."""

    def __init__(self, text: FileReader) -> None:
        self._text, self._target, self._file = text, text._target.buffer, text._file.buffer
        vars(self).update(_fileno=text._fileno, _share=text._share, _is_last=text._is_last)

    def _call(self, method: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        def call() -> Any:
            if (at := self._text._at) is not None:
                self._text._target.seek(at)  # it has decoded more than it has returned
            result = method(*args, **kwargs)
            if not self._target.tell():
                self._text._target.seek(0)  # its decoder expects a byte order mark again
            return result

        return self._text._call(call)


class OutputReader(FileReader):
    """A file that was written up to its end. Its users share that position to write more. Each has
    its own from a `seek` until it may write at the end.
    """

    __setattr__ = set_on_target

    def __init__(self, file: Any, lock: RLock, displaced: Event) -> None:
        """`displaced` is set once a user with its own position has moved the file."""
        super().__init__(file, None, lock)
        self._displaced = displaced

    def __del__(self) -> None:
        """Move the file past what was read from the descriptor, unless another has moved it."""
        with suppress(OSError, ValueError):
            if (own := self._descriptor) is not None and own.at == self._target.tell():
                self.tell()

    def seek(self, *position: Any, **named: Any) -> Any:
        self._at = self.tell()
        return self._call(self._target.seek, *position, **named)

    def close(self) -> None:
        self._target.close()

    def _needs_descriptor(self) -> bool:
        """Before the end of the file, a descriptor is probably there to read."""
        return self._at is not None and (self._descriptor is not None or self._is_before_end())

    def _share_descriptor(self) -> None:
        self._prepare_write()
        super()._share_descriptor()
        warn_once(_SHARED, "descriptor")  # its user may yet seek and read

    def _call(self, method: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        with self._lock:
            if getattr(method, "__name__", "").startswith(("write", "truncate")):
                self._prepare_write()
            if self._at is not None:
                self._displaced.set()
            return super()._call(method, *args, **kwargs)

    def _is_before_end(self) -> bool:
        at, end = self.tell(), self._target.seek(0, os.SEEK_END)
        return bool(self._target.seek(at) != end)

    def _prepare_write(self) -> bool:
        """Move to the shared end. Returns False if it stays at its own position, before the end."""
        with self._lock:
            if self._at is not None and self._is_before_end():
                return False
            if self._displaced.is_set():
                self._target.seek(0, os.SEEK_END)
                self._displaced.clear()
            self._at = None
            return True

    @property
    def buffer(self) -> Any:
        """The bytes of a text file, which may be written."""
        found = self._target.buffer
        self._call(self._target.flush)
        return found if self._prepare_write() else BufferReader(self)


class Turns:
    """Makes one reader of a file after the other, while earlier ones may still read."""

    def __init__(self, file: Any, at: int) -> None:
        self._lock = file._lock if type(file) is FileReader else RLock()
        if type(file) is FileReader and file._is_last():
            file = file._target  # nothing can replace that reader, and each call would add one
        self._file, self._at, self._latest = file, at, FileReader(file, at, self._lock)

    def __call__(self, _: bool) -> Any:
        with self._lock, suppress(ValueError):  # the reader of a closed file gets this error itself
            with suppress(OSError):  # a text file has no position while it is iterated
                self._latest._at = self._file.tell()
            self.abandon()
            rewind(self._file, self._at)
        self._latest = FileReader(self._file, None, self._lock, self)
        return self._latest

    def abandon(self) -> None:
        """Keep the descriptor of the latest reader from moving the file, or log that it can."""
        if (own := self._latest._descriptor) is not None:
            with self._lock, suppress(OSError):  # another thread has closed the file
                if not own.separate():
                    self._latest._shared = "descriptor"
        if self._latest._shared:
            warn_once(_SHARED, self._latest._shared)
