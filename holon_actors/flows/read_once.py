"""Gives an input that can be read only once to several readers or attempts, each from its start.

A file is rewound. An iterator keeps its latest items, and a reader that needs an older one fails.

Much plain data is searched to its end only if there is a second reader: for an attempt, that is
after a failure. It is too late then to keep any items, so what may have been read counts as lost.
"""

from __future__ import annotations

import gc
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from copy import copy
from functools import partial
from io import SEEK_END
from itertools import filterfalse, islice
from threading import Event, RLock
from typing import Any
from zlib import crc32

from holon_actors.flows._input_copies import Container, Copy, Maker
from holon_actors.flows._input_descriptors import rewind
from holon_actors.flows._input_files import FileReader, OutputReader, Turns
from holon_actors.flows._input_kinds import (
    DICT_VIEWS,
    IN_MEMORY,
    SCALARS,
    attributes_of,
    entries_of,
    has_input_as_key,
    inputs_of,
    is_at_start,
    is_cursor,
    is_flat,
    is_input,
    kind_of,
    watched,
    watched_for_bypass,
    watched_for_loss,
)
from holon_actors.flows._input_search import Search, tables
from holon_actors.flows._input_views import (
    AsyncReader,
    CursorReader,
    LazyReader,
    Reader,
    Source,
    SyncReader,
)
from holon_actors.flows.errors import FlowInputError, add_note
from holon_actors.flows.stages import STAGE_THREAD
from holon_actors.util.flow_warnings import warn_once
from holon_actors.util.lazy_items import is_lazy

_CONTAINERS = ("items", "fields")
_WATCHED_MAX = 100  # the parts of an item whose change is noticed
_WATCHED_BYTES = 2**16
_AS_IT_IS = "%s: %s can be read only once, but another reader gets it as it is; pass a list"
_FOUND_LATE = (
    "the input can be read only once, and an earlier reader may have used it (it comes after much"
    " other data, or within an item of an iterator, so its items were not kept); pass a list"
)
_REPLACED = "the attempt has read an iterator in its input, and has put another in its place"
_GIVEN_AWAY = "the input can be read only once, as it wraps an iterator; pass that, or a list"
_OF_INPUT = "the input has raised this error, and can be read only once; retry what makes it"

Makers = dict[int, Maker | None]


class Readers:
    """The inputs of the readers of one value. Unless they read `together`, one after the other
    gets the same dicts, lists and models, so that each sees what the earlier ones have changed.
    """

    def __init__(
        self, value: Any, label: str, together: bool, known: Makers | None = None, overlap: int = 0
    ) -> None:
        """With the makers that are `known` already, by id, all of the value is searched."""
        self._label, self._together, self._is_complete = label, together, known is not None
        self._starts: list[tuple[Source, int]] = []
        self._seen, self._overlap = known or {}, overlap
        self.skipped: list[Any] = []  # the parts that were not searched to their end
        self.copies: list[Copy] = []  # of containers, for the latest reader
        self._lock = RLock()
        self._containers: list[Container] = []
        self._turns: list[Turns] = []
        self._open: dict[int, bool] = {}  # by id, whether a container was met within itself
        self._shared: list[tuple[Callable[[], bool], str]] = []  # whether it was read, and its name
        self._losses: list[Callable[[], bool]] = []  # whether an iterable has lost items
        self.has_iterator = self._has_reader = False
        try:
            made = self._maker(value, 0)
        except RecursionError:
            reason = "the input is nested too deeply to share an iterator or a file in it"
            raise FlowInputError(label, None, f"{reason}; pass a list") from None
        self.is_plain = made is None and not self._shared
        self._make = made or (lambda _: value)

    def next(self, *, is_last: bool = False) -> Any:
        """Return the input of another reader. With `is_last`, all others have finished."""
        self.copies.clear()
        self._warn_of_shared()
        return self._make(is_last)

    def for_branch(self) -> tuple[Any, Callable[[], None]]:
        """Return the input of a branch, and what writes its changes to the original."""

        def finish() -> None:
            with self._lock:
                for each in copies:
                    each.write_back(self._label)
                self._warn_of_shared()

        with self._lock:
            given, copies = self.next(), [*self.copies]
        return given, finish

    def _warn_of_shared(self) -> None:
        """Log the inputs that all readers get as they are, if an earlier one may have read them."""
        for was_read, name in self._shared if self._has_reader else ():
            if was_read():
                warn_once(_AS_IT_IS, self._label, name)
        self._has_reader = True

    def last(self) -> Any:
        """Return the input of the last reader. A part that is lost fails when it is read."""
        value = self.next(is_last=not (self._together or self._overlap))
        lost = {id(each): self._lost(each) for each in self.used()}
        return Readers(value, self._label, True, lost).next(is_last=True) if lost else value

    def can_repeat(self, error: BaseException) -> bool:
        """Return whether another attempt would get the whole input. If not, `error` gets a note."""
        reasons = [source.why_lost for source, at in self._starts if source.is_lost(at)]
        was_read = any(source.count > at for source, at in self._starts)
        if was_read and any(each.has_other_input() for each in self._containers):
            reasons.append(_REPLACED)
        reasons += [_GIVEN_AWAY for has_lost in self._losses if has_lost()]
        reasons += [_OF_INPUT for source, _ in self._starts if source.error is error]
        if reasons or self.used():
            add_note(error, f"not retried: {reasons[0] if reasons else _FOUND_LATE}")
            return False
        return True

    def abandon(self) -> None:
        """Note that the last attempt has failed, although its thread or subprocess may go on."""
        for each in self._turns:
            each.abandon()

    def used(self) -> list[Any]:
        """Return the iterators and files in the skipped parts that may have been read."""
        found = Search().inputs_in(self.skipped, self._label) if self.skipped else ()
        return [each for each in found if not is_at_start(each)]

    def _source(self, items: Any) -> Source:
        return Source(items, self._label, ItemChecks(self._label))

    def _lost(self, items: Any) -> Maker | None:
        source = self._source(items)
        source.owner, source.why_lost = source, _FOUND_LATE
        return lambda _: (AsyncReader if hasattr(items, "__anext__") else SyncReader)(source, 0)

    def _maker(self, value: Any, depth: int) -> Maker | None:
        kind = kind_of(type(value))  # type: ignore[arg-type]
        if kind is None:
            return None
        if depth > 6 and not self._is_complete:
            self.skipped.append(value)
            return None
        if id(value) in self._open:
            self._open[id(value)] = True
        elif id(value) not in self._seen:
            if kind == "iterator" or (kind == "stream" and is_cursor(value)):
                made, self.has_iterator = self._of_iterator(value), True
            elif kind in ("file", "upload"):
                made = self._of_file(value) if kind == "file" else self._of_upload(value)
            elif kind == "stream":  # it may not work behind a `Reader`
                made = self._share(value, filter(is_input, [value]))
            else:
                made = self._of_object(value) if kind == "object" else self._of_cyclic(value, depth)
            self._seen[id(value)] = made
        return self._seen.get(id(value))

    def _share(self, value: Any, inputs: Iterable[Any]) -> Maker | None:
        """Note the inputs in a value that all readers get as they are."""
        for each in inputs:
            place = "" if each is value else f" in a {type(value).__name__}"
            self._shared.append((watched(each), f"a {type(each).__name__}{place}"))
        return None

    def _of_object(self, value: Any) -> Maker | None:
        entries = [*entries_of(value)]
        replaced = {id(part) for _, part in entries}
        self._share(value, (each for each in inputs_of(value) if id(each) not in replaced))
        if self._shared and not entries:
            self._losses.append(watched_for_loss(value))
        return self._of_entries(value, entries, 0)

    def _of_cyclic(self, value: Any, depth: int) -> Maker | None:
        """A container may contain itself, and that reference does not lead to its copy."""
        self._open[id(value)] = False
        made = self._of_container(value, depth)
        if self._open.pop(id(value)) and made and self._together:
            self._share(value, Search().inputs_in([value], self._label))
        return made

    def _of_iterator(self, items: Any) -> Maker | None:
        is_in_memory = type(items) in IN_MEMORY
        if is_in_memory and not tables.has_hidden([*items.__reduce__()[1]], self._label):
            start, unused = copy(items), [items]
            return lambda _: unused.pop() if unused else copy(start)
        is_reader = issubclass(type(items), Reader)
        source, at = (items._source, items._at) if is_reader else (self._source(items), 0)
        if source.owner is not None:
            source, at = self._source(items), 0
        self._starts.append((source, at))
        source.users.add(source if self._together else self)
        parent = items if source.items is not items else None
        reader = SyncReader if hasattr(type(items), "__next__") else AsyncReader
        reader = LazyReader if is_lazy(type(items)) else reader
        reader = CursorReader if type(items) is CursorReader or is_cursor(items) else reader

        def make(is_last: bool) -> Any:
            is_unread = source.count == at and source.end is None and source.owner is None
            return items if is_last and is_unread else reader(source, at, parent)

        return make

    def _of_file(self, file: Any, *, is_shared: bool = False) -> Maker | None:
        try:
            if not hasattr(file, "__enter__"):
                return self._share(file, [file] if is_input(file) else inputs_of(file))
            if not file.readable():
                return None
            if not file.seekable():
                return None if file.writable() else self._of_iterator(file)
            at = file.tell()
            is_output = file.writable() and file.seek(0, SEEK_END) == file.seek(at)
        except ValueError:  # it is closed
            return None
        except (OSError, AttributeError):  # a text file has no position while it is iterated
            return self._of_iterator(file) if isinstance(file, Iterator) else None
        lock, is_shared = RLock(), is_shared or self._together
        if was_bypassed := watched_for_bypass(file):
            self._shared.append((was_bypassed, "the descriptor of a compressed file"))
        if is_output:
            make_output = partial(OutputReader, file, lock, Event())
            return (lambda _: make_output()) if at and self._together else None

        def make(is_last: bool) -> Any:
            if is_shared and not is_last:
                return FileReader(file, at, lock)
            with suppress(ValueError):  # the reader of a closed file gets this error itself
                rewind(file, at)
            return file

        if not self._overlap or is_shared:
            return make
        self._turns.append(turns := Turns(file, at))
        return turns

    def _of_upload(self, upload: Any) -> Maker | None:
        known = self._seen.get(id(upload.file)) if self._is_complete else None
        file_for = known or self._of_file(upload.file, is_shared=True)

        def make(is_last: bool) -> Any:
            assert file_for is not None
            if (file := file_for(is_last)) is upload.file:
                return upload
            made = object.__new__(type(upload))
            vars(made).update(vars(upload), file=file, _original=upload)  # which owns the file
            return made

        return file_for and make

    def _of_container(self, value: Any, depth: int) -> Maker | None:
        if (view := DICT_VIEWS.get(type(value))) is not None:
            whole = self._maker(gc.get_referents(value)[0], depth)
            return whole and (lambda is_last: view(whole(is_last)))
        cls: Any = type(value)
        if issubclass(cls, dict) and has_input_as_key(value):
            self._share(value, islice(value, 1))
        if not self._is_complete and kind_of(cls) == "items":
            first = [*islice(dict.values(value) if issubclass(cls, dict) else value, 1000)]
            if SCALARS.issuperset(map(type, first)):
                self.skipped += [value] if len(value) > 1000 else []
                return None
            if len(value) > 1000 and not self._of_entries(value, entries_of(value, 1001), depth):
                return None  # and the rest is skipped
        return self._of_entries(value, entries_of(value), depth)

    def _of_entries(self, value: Any, entries: Iterable[Any], depth: int) -> Maker | None:
        makers: dict[int, tuple[Any, Maker]] = {}
        effort = 0
        for _, item in entries:
            if type(item) in SCALARS:
                effort += 1
            elif (maker := self._maker(item, depth + 1)) is not None:
                makers[id(item)] = item, maker
            else:
                effort += 50 if issubclass(type(value), list) else 10
            if effort > 1000 and not makers and not self._is_complete:
                self.skipped.append(value)
                break
        # The thread of a stage may look into its container late, so the next readers get copies.
        in_place = 0 if self._together else 1 if self._overlap == STAGE_THREAD else None
        if not makers:
            return None
        self._containers.append(Container(value, makers, in_place, self.copies))
        return self._containers[-1]


class ItemChecks:
    """What a `Source` needs to know of its items."""

    def __init__(self, label: str) -> None:
        self._label, self._search = label, Search()

    def content_of(self, item: Any) -> tuple[object, list[int]] | None:
        """Return what differs once the item has changed: its parts, and its buffers' checksums."""
        if type(item) in SCALARS:
            return None
        is_row = type(item) is dict and len(item) <= _WATCHED_MAX
        if is_row and SCALARS.issuperset(map(type, item.values())):
            return item.copy(), []
        parts, contents, checksums = [item], list[Any](), list[int]()
        for part in parts:
            cls: Any = type(part)
            if cls in SCALARS:
                contents.append(part)
            elif (kind := kind_of(cls)) not in _CONTAINERS:
                contents.append((id(part), part))  # which keeps its id
                checksums += _checksums_of(part)
            elif len(parts) < _WATCHED_MAX:
                parts += (each for _, each in entries_of(part, _WATCHED_MAX))
                contents.append(len(part) if kind == "items" else None)
        cls = type(item)
        own = attributes_of(item).values() if kind_of(cls) == "object" else ()
        return contents + [each for each in own if type(each) in SCALARS], checksums

    @staticmethod
    def has_parts(value: Any) -> bool:
        """Return whether a value is a container, or an object with data."""
        cls: Any = type(value)
        return kind_of(cls) in (*_CONTAINERS, "object") and not callable(value)

    def again(self, item: Any) -> Any:
        """Return an item for a later reader. A used iterator or file in it fails if it is read."""
        if type(item) in SCALARS or not self._search.finds_in(item, self._label):
            return item
        readers = Readers(item, self._label, False, {id(item): None})
        readers.skipped = [item]
        return readers.last()


def _checksums_of(value: Any) -> list[int]:
    """Return a checksum of the start of a buffer, or none for other values."""
    if type(value) in (bytearray, memoryview) or hasattr(type(value), "tobytes"):
        with suppress(TypeError, ValueError, BufferError), memoryview(value) as view:
            return [crc32(view.cast("B")[:_WATCHED_BYTES])]
    return []


def readers_of(
    value: Any, label: str, overlap: int = 0, together: bool = False, is_complete: bool = False
) -> Readers | None:
    """Return the readers of a value, or None if it can be given to all as it is. Without `together`
    or `is_complete` they are attempts, which have to use `can_repeat` or `last`. With
    `overlap`, the thread of a failed attempt may still read during the next.
    """
    if type(value) in SCALARS or is_flat(value):
        return None
    readers = Readers(value, label, together, None, overlap)
    if readers.skipped and (together or is_complete):
        if tables.has_hidden(readers.skipped, label):
            readers = Readers(value, label, together, {}, overlap)
        readers.skipped = []
    return None if readers.is_plain and not readers.skipped else readers


def in_turn(
    value: Any, label: str, overlap: int = 0, *, is_complete: bool = True
) -> tuple[Any, Callable[[], Any]]:
    """Return the input of a first reader, and what makes that of the second one after it."""
    readers = readers_of(value, label, overlap, is_complete=is_complete)
    if readers is None:
        return value, lambda: value
    return readers.next(), readers.last


def may_be_used(value: Any) -> bool:
    """Return whether a value that a reader got as it is may have lost items, or may still."""
    return bool(Search().inputs_in([value], ""))


def have_common_input(parts: Sequence[Any], label: str) -> bool:
    """Return whether two of these values are one object, or share an iterator or a file."""
    if len({*map(id, parts)}) < len(parts):
        return True
    if len(nested := [*filterfalse(is_flat, parts)]) < 2 or not tables.has_hidden(nested, label):
        return False
    found = [id(each) for part in nested for each in Search().inputs_in([part], label)]
    return len({*found}) < len(found)
