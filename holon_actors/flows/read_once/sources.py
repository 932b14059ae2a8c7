"""Decides what each reader gets in place of one input: the input itself, a copy or a stand-in.

An *input* here is an iterator, a file or an upload. A *reader* is an attempt, a branch, a predicate
or a `tap`. A *stand-in* acts like the input, but has its own position. That of a file is a *view*.

Each input has one *source*, which holds what its readers share: the start of an iterator over a
list, the buffer of any other iterator, or the starting position of a file.

An *output* is a file that can be written, and is at its end when it is passed in.
"""

import os
from collections.abc import Iterator
from contextlib import suppress
from copy import copy
from typing import Any

from holon_actors.flows.read_once.containers import copy_of
from holon_actors.flows.read_once.files import byte_offset, is_view, rewind, shared_file
from holon_actors.flows.read_once.iterators import IN_MEMORY, Buffer, unwrapped
from holon_actors.flows.read_once.search import kind_of, position_of, search


def source_of(
    original: Any, label: str, *, overlaps: bool, are_branches: bool
) -> InputSource | None:
    """Return the source of an input, or None if all readers share it as it is.

    `overlaps` means that the thread of a reader may still be reading when the next reader starts.
    `are_branches` means that the readers run at the same time. `label` names the flow in errors.
    """
    if type(original) in IN_MEMORY:
        # `__reduce__` reveals the iterator's collection without advancing the iterator.
        _function, items, *_position = original.__reduce__()
        if not search(items).inputs:
            return _ListSource(original)
    file = original.file if kind_of(type(original)) == "upload" else original
    is_file = kind_of(type(file)) == "file" and hasattr(file, "__enter__")
    start = position_of(file) if is_file else None
    if start is None:
        if needs_buffer(original) or (is_file and isinstance(original, Iterator)):
            return IteratorSource(Buffer(original, label, are_branches), original, overlaps)
        return None
    if not _is_output(file, start):
        return _FileSource(original, file, start, overlaps=overlaps, are_branches=are_branches)
    # An output is never rewound. Branches need views only if there is something to read in it.
    if start and are_branches:
        return _FileSource(original, file, None, overlaps=overlaps, are_branches=True)
    return None


def _is_output(file: Any, position: int) -> bool:
    """Return whether a file can be written, and is at its end."""
    with shared_file(file).lock, suppress(OSError, AttributeError):
        return bool(file.writable() and file.seek(0, os.SEEK_END) == file.seek(position))
    return False


def needs_buffer(original: Any) -> bool:
    """Return whether an input is an iterator, or a cursor for which a stand-in works. The functions
    of psycopg2 take only its own cursors.
    """
    cls = type(original)
    if kind_of(cls) != "resource":
        return kind_of(cls) == "iterator"
    is_sync_cursor = hasattr(cls, "__next__") and hasattr(cls, "fetchall")
    return is_sync_cursor and not any("psycopg2" in base.__module__ for base in cls.__mro__)


class InputSource:
    """Hands one input to each of its readers. `Readers` has a source for each input in a value."""

    original: Any
    _latest: Any = None  # What the latest reader has received.

    def next(self) -> Any:
        """Return the input of another reader."""
        raise NotImplementedError

    def last(self, *, keeps_rewind: bool) -> Any:
        """Return the input of the last reader. With `keeps_rewind`, a file that the previous reader
        has moved to before its starting position stays there.
        """
        return self.next()

    def finish(self) -> Any:
        """Return what to leave in the list or other container that held the input."""
        return self.original if self._latest is None else self._latest

    def release(self) -> None:
        """Stop keeping the input open for further readers."""

    def __del__(self) -> None:
        self.release()


class _ListSource(InputSource):
    """An iterator over a list, a tuple or a range. It can be copied, so it needs no buffer."""

    def __init__(self, items: Any) -> None:
        self.original = items
        self._start = copy(items)

    def next(self) -> Any:
        self._latest = self.original if self._latest is None else copy(self._start)
        return self._latest


class IteratorSource(InputSource):
    """Any other iterator, or a cursor."""

    def __init__(self, buffer: Buffer, original: Any, overlaps: bool) -> None:
        self.original = original
        self.buffer = buffer
        self._overlaps = overlaps
        buffer.users.add(id(self))

    def next(self) -> Any:
        reader = self.buffer.new_reader()
        if not self.buffer.for_branches:
            self.buffer.release(self._latest)
            self._latest = reader
        return reader

    def last(self, *, keeps_rewind: bool) -> Any:
        buffer = self.buffer
        is_used = buffer.count or buffer.is_taken or buffer.is_close_requested
        reader = self.next() if is_used or self._overlaps else self.original
        self.release()
        return reader

    def finish(self) -> Any:
        self.release()
        # `users` has the ids of the sources and stand-ins that keep the iterator open.
        is_closed = id(self._latest) not in self.buffer.users
        if is_closed or unwrapped(self._latest) is not self._latest:
            return self.original
        return self._latest

    def release(self) -> None:
        self.buffer.release(self)


class _FileSource(InputSource):
    """A file that can seek. `original` is the file or its upload. `start` is None for an output."""

    def __init__(
        self, original: Any, file: Any, start: int | None, *, overlaps: bool, are_branches: bool
    ) -> None:
        self.original = original
        self._file = file
        self._start = start
        self._are_branches = are_branches
        self._overlaps = overlaps
        self._shared = shared_file(file)
        self._shared.users.add(id(self))

    def next(self) -> Any:
        # A reader of an upload always gets a view, because wrapping the file for text closes it.
        is_upload = self.original is not self._file
        if not (self._are_branches or self._overlaps or is_upload):
            self._rewind(self._start)
            return self.original
        self._retire_latest()
        view = self._shared.new_view(self._start)
        if not self._are_branches:
            self._latest = view
        return self._with_file(view)

    def last(self, *, keeps_rewind: bool) -> Any:
        assert self._start is not None
        self._retire_latest()
        # Only the last reader decides whether the file is closed.
        self._shared.is_close_requested = False
        position = position_of(self._file) if keeps_rewind else None
        if position is None or byte_offset(position) >= byte_offset(self._start):
            position = self._start
        self._rewind(position)
        # Only a view takes the lock that keeps an earlier reader's thread from interfering.
        needs_view = self._overlaps and not is_view(self._file)
        reader_input = (
            self._with_file(self._shared.new_view(position)) if needs_view else self.original
        )
        self.release()
        return reader_input

    def finish(self) -> Any:
        if self._latest is not None:
            self._latest._hand_back()
        self.release()
        return self.original

    def release(self) -> None:
        self._shared.release(self)

    def _with_file(self, view: Any) -> Any:
        if self.original is self._file:
            return view
        upload = copy_of(self.original)
        upload.file = view
        # The view keeps the upload alive, because collecting that would delete the temporary file.
        view._upload = self.original
        return upload

    def _retire_latest(self) -> None:
        if self._latest is not None:
            self._latest._retire()
            self._shared.release(self._latest)

    def _rewind(self, position: int | None) -> None:
        assert position is not None
        # A closed file cannot be rewound. Its next reader gets that error when it reads.
        with self._shared.lock, suppress(ValueError):
            self._shared.switch_to(None)
            rewind(self._file, position)
