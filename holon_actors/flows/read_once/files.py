"""Lets several readers read one file at the same time, each from a position of its own.

A *reader* is an attempt, a branch, a predicate or a `tap`. It gets a *view*: an object that acts
like the file, but remembers its own position. An *output* is a writable file that was at its end
when it was passed in. The views of an output append to it until they seek.

A file has only one real position, and the view that has used the file last *owns* it. Another view
first saves that position for the owner, and then seeks to its own. So a reader that is not
interrupted never seeks.

A subprocess reads from a descriptor, which bypasses the view. So `fileno()` opens the file again.
"""

import os
import struct
from collections.abc import Callable, Iterator
from contextlib import suppress
from copy import copy
from dataclasses import dataclass
from functools import partial
from io import FileIO
from threading import RLock
from typing import Any
from weakref import WeakValueDictionary, finalize

from holon_actors.flows.read_once.search import position_of
from holon_actors.flows.read_once.stand_ins import SharedInput, StandIn, stand_in_class
from holon_actors.util.forks import hold_during_forks
from holon_actors.util.posix import IS_POSIX

_INNER_FILES = ("_file", "buffer", "raw", "file")  # the attributes in which files wrap others
_LOCK = struct.Struct("hhqqi4x")  # `struct flock` of Linux, which ends with the process id


@dataclass(eq=False)
class _Position:
    offset: int | None  # None means the end of an output, which other writers may move.


class SharedFile(SharedInput):
    """A file that views share. Nested combinators get the same object, so that a reader of the
    inner combinator does not close the file before the next attempt of the outer one.
    """

    def __init__(self, file: Any) -> None:
        super().__init__(file)
        self.lock: RLock = file._shared.lock if is_view(file) else RLock()
        self.owner: _Position | None = None

    def new_view(self, offset: int | None) -> Any:
        """Return a view at an offset. With None, it appends to the file until it seeks."""
        cls: Any = type(self.target)
        return stand_in_class(FileView, cls)(self, offset)

    def switch_to(self, position: _Position | None) -> None:
        """Give the real position to a view, or with None to code that uses the file itself."""
        if self.owner is not None and self.owner.offset is not None:
            # `tell` fails while other code iterates over the text file itself.
            with suppress(OSError):
                self.owner.offset = self.target.tell()
        self.owner = position
        if position is not None and position.offset is None:
            self.target.seek(0, os.SEEK_END)
        elif position is not None:
            self.target.seek(position.offset)


_shared_files: WeakValueDictionary[int, SharedFile] = WeakValueDictionary()
_shared_files_lock = RLock()
hold_during_forks(_shared_files_lock)


def shared_file(file: Any) -> SharedFile:
    """Return the one `SharedFile` of a file."""
    with _shared_files_lock:
        return _shared_files.setdefault(id(file), SharedFile(file))


class FileView(StandIn):
    """What a reader gets in place of a file."""

    _kind = "file"
    _shared: SharedFile

    def __init__(self, shared: SharedFile, offset: int | None) -> None:
        super().__init__(shared)
        self._position = _Position(offset)
        self._is_output = offset is None
        # A view is retired once the next reader has the file. If this view's thread still reads
        # after that, each of its calls puts the file back to where it found it.
        self._is_retired = False
        # The descriptor that `fileno()` has opened for this view alone, if any.
        self._descriptor: int | None = None
        self._descriptor_offset = 0  # The offset at which this view has left its descriptor.

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._shared.target, name)
        if name == "buffer":
            return _BytesOfText(self)
        # The raw file bypasses this view, so its descriptor is moved to the view's position.
        if name == "raw":
            self._call(rewind, self._shared.target, self.tell())
        if self._is_output and name.startswith(("write", "truncate")):
            return partial(self._write, attribute)
        return partial(self._call, attribute) if callable(attribute) else attribute

    def __reduce_ex__(self, protocol: Any) -> Any:
        self.tell()  # This moves the real file to this view's position.
        return copy, (self._shared.target,)

    def __iter__(self) -> Iterator[Any]:
        # This uses `readline`, because a text file has no position while it is iterated.
        shared = self._shared
        position = self._position
        read_line = shared.target.readline
        while True:
            with shared.lock:
                is_positioned = shared.owner is position and self._descriptor is None
                line = read_line() if is_positioned else self._call(read_line)
            if not line:
                return
            yield line

    def __next__(self) -> Any:
        line = self._call(self._shared.target.readline)
        if not line:
            raise StopIteration
        return line

    def seek(self, *args: Any, **kwargs: Any) -> Any:
        """Move this view, and no other."""
        with self._shared.lock:
            if self._position.offset is None:
                self._position.offset = self.tell()
            return self._call(self._shared.target.seek, *args, **kwargs)

    def fileno(self) -> int:
        """Return a descriptor at this position. It is this view's own, unless the view appends, the
        file is compressed, or the system is not Linux.
        """
        file = self._shared.target
        with self._shared.lock:
            if self._descriptor is None:
                self._append_if_at_end()
                offset = self.tell()
                # Rewinding also writes out what the file has buffered.
                self._call(rewind, file, offset)
                if self._position.offset is not None:
                    self._open_descriptor(offset)
            return int(file.fileno()) if self._descriptor is None else self._descriptor

    def _open_descriptor(self, offset: int) -> None:
        """Open the file again through `/proc`, which gives a descriptor with a position of its own.
        If that is not possible, `_descriptor` stays None.
        """
        file = self._shared.target
        file.fileno()  # This fails for a file in memory, and moves a spooled file to the disk.
        raw_file = _raw_file(file)
        if raw_file is None or not IS_POSIX:
            return
        path = f"/proc/self/fd/{raw_file.fileno()}"
        flags = os.O_RDWR if raw_file.writable() else os.O_RDONLY
        if "a" in raw_file.mode:
            flags |= os.O_APPEND
        with suppress(FileNotFoundError, PermissionError):
            self._descriptor = os.open(path, flags)
            status = os.fstat(self._descriptor)
            finalize(self, _close_descriptor, self._descriptor, status, raw_file)
            self._descriptor_offset = os.lseek(self._descriptor, byte_offset(offset), os.SEEK_SET)

    def _call(self, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Call a method of the file at this view's position."""
        shared = self._shared
        with shared.lock:
            if shared.owner is self._position:
                return self._call_in_place(method, *args, **kwargs)
            previous_owner = shared.owner
            previous_offset = position_of(shared.target) if self._is_retired else None
            shared.switch_to(self._position)
            try:
                return self._call_in_place(method, *args, **kwargs)
            finally:
                if previous_offset is not None:
                    shared.switch_to(previous_owner)
                    shared.target.seek(previous_offset)

    def _call_in_place(self, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        """Call a method of the file, whose real position this view owns already."""
        if self._descriptor is None:
            return method(*args, **kwargs)
        # To the reader, the view and its descriptor have one position. So the file is moved to
        # the descriptor before the call, and the descriptor to the file after it.
        file = self._shared.target
        offset = os.lseek(self._descriptor, 0, os.SEEK_CUR)
        if offset != self._descriptor_offset:
            file.seek(offset)
        result = method(*args, **kwargs)
        self._descriptor_offset = byte_offset(file.tell())
        if self._descriptor_offset != offset:
            os.lseek(self._descriptor, self._descriptor_offset, os.SEEK_SET)
        return result

    def _write(self, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        with self._shared.lock:
            self._append_if_at_end()
            return self._call(method, *args, **kwargs)

    def _append_if_at_end(self) -> None:
        """Let a view that is back at the end of an output share that end with the other writers."""
        if self._is_output and self._position.offset is not None:
            offset = self.tell()
            if offset == self.seek(0, os.SEEK_END):
                self._position.offset = None
            else:
                self.seek(offset)

    def _hand_back(self) -> None:
        """Leave the file at this view's position, for code that uses the file itself."""
        with self._shared.lock, suppress(ValueError):  # A closed file raises.
            self.tell()
            self._shared.switch_to(None)

    def _retire(self) -> None:
        """Leave the file to the next reader, although this view may still be read."""
        self._hand_back()
        self._is_retired = True
        if self._descriptor is not None:
            import fcntl  # noqa: PLC0415  # Windows has none, and never gets here

            with suppress(OSError):  # The reader may have closed the descriptor.
                # The next reader would otherwise wait for a lock that this one has taken.
                fcntl.flock(self._descriptor, fcntl.LOCK_UN)


class _BytesOfText:
    """The `buffer` of a text file, at the position of a view."""

    def __init__(self, text: FileView) -> None:
        self._text = text
        self._buffer = text._shared.target.buffer
        self.fileno = text.fileno
        self.close = text.close

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return self._buffer.__class__  # type: ignore[no-any-return]

    def __getattr__(self, name: str) -> Any:
        attribute = getattr(self._buffer, name)
        if not callable(attribute):
            return attribute
        # The view's `_call` takes the file's position, and then runs this object's `_call`.
        return partial(self._text._call, self._call, attribute)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.readline, b"")

    def __enter__(self) -> Any:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def _call(self, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        file = self._text._shared.target
        # The text file has read ahead. This moves its buffer back to the position of the text.
        file.seek(file.tell())
        result = method(*args, **kwargs)
        if not self._buffer.tell():
            file.seek(0)  # This makes the decoder expect a byte order mark again.
        return result


def is_view(file: Any) -> bool:
    """Return whether a file is a `FileView`, whose `__class__` is that of the real file."""
    return issubclass(type(file), FileView)


def byte_offset(position: int) -> int:
    """Return a position without the state of a text file's decoder, which is in its upper bits."""
    return position % 2**64


def rewind(file: Any, position: int) -> None:
    """Move a file to a position. Its descriptor moves too, which a subprocess may read from."""
    if _raw_file(file) is not None:
        with suppress(OSError):  # A file of the kernel, as in /proc, may have no end.
            # Without this, the next `seek` may move only within the buffer, and not the descriptor.
            file.seek(0, os.SEEK_END)
    file.seek(position)


def _raw_file(file: Any) -> FileIO | None:
    """Return the file of the operating system that has the same bytes as `file`, if any has."""
    for _ in range(8):  # Each round removes one wrapper.
        if is_view(file):
            file = file._shared.target
        elif file is None or issubclass(type(file), FileIO):
            return file  # type: ignore[no-any-return]
        else:
            file = next((getattr(file, name) for name in _INNER_FILES if hasattr(file, name)), None)
    return None


def _close_descriptor(descriptor: int, status: os.stat_result, raw_file: FileIO) -> None:
    """Close the descriptor of a view that is gone. `status` is its `fstat` when it was opened."""
    import fcntl  # noqa: PLC0415  # Windows has none, and never gets here

    # The reader may have closed the descriptor, and another file may have its number now.
    with suppress(OSError):
        if not os.path.samestat(os.fstat(descriptor), status):
            return
        query = _LOCK.pack(fcntl.F_WRLCK, os.SEEK_SET, 0, 0, 0)
        *_, process_id = _LOCK.unpack(fcntl.fcntl(descriptor, fcntl.F_OFD_GETLK, query))
        if process_id == os.getpid():
            # This process holds a `lockf` on the file, and closing any descriptor of the file would
            # release it. So the descriptor stays open as long as the file object lives.
            finalize(raw_file, os.close, descriptor)
        else:
            os.close(descriptor)
