"""Gives an input that can be read only once to several readers or attempts, each from its start.

A file is rewound. An iterator keeps its latest items, and a reader that needs an older one fails.

Much plain data is searched to its end only if there is a second reader: for an attempt, that is
after a failure. It is too late then to keep any items, so what may have been read counts as lost.
"""

from __future__ import annotations

import gc
import sys
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from copy import copy
from functools import lru_cache, partial
from inspect import GEN_CREATED, getgeneratorstate, isgenerator
from io import SEEK_END
from itertools import chain, compress, count, islice, repeat
from operator import getitem, setitem
from threading import RLock
from typing import Any
from weakref import ref

from holon_actors.flows.errors import FlowInputError, add_note
from holon_actors.flows.inputs import CallArguments
from holon_actors.flows.results import Ok
from holon_actors.flows.stages import STAGE_THREAD

ITEMS_MAX = 10_000
BYTES_MAX = 32 * 2**20
_TABLES_MAX = 32
_BUDGET = 5_000_000  # values, for the searches of one table
_BUDGET_PER_USE = 100
_SEARCHED_MIN = 2_000  # values; fewer are searched each time
_SCALARS = frozenset({int, str, bool, float, bytes, type(None)})
_IN_MEMORY = frozenset({type(iter([])), type(iter(())), type(iter(range(0)))})
_READS = ("read", "fetch", "recv", "send", "asend", "iter_", "get_chunk")  # bypass the kept items
_OF_ITEMS = ("posix", "fileinput", "encodings.", "pandas.")  # modules without cursors
_COMMANDS = ("send", "subscribe", "unsubscribe")
_AS_IT_IS = "%s: a %s can be read only once, but another reader gets it as it is; pass a list"
_LOST = (
    "the input can be read only once, and an earlier reader has used it up (at most"
    f" {ITEMS_MAX:,} items or {BYTES_MAX >> 20} MiB are kept); pass a list"
)
_FOUND_LATE = (
    "the input can be read only once, and an earlier reader may have used it (it comes after much"
    " other data, or within an item of an iterator, so its items were not kept); pass a list"
)
_REPEATED = (
    "%s: the same large %s is passed again and again, and is no longer searched each time for"
    " iterators and files. Put none into it, or pass it as a resource or in a closure"
)
_MISSED = (
    "an iterator or a file was put into a large container that is passed again and again, so"
    " earlier readers may have got only a part of it; pass it beside that container"
)

# Takes `is_last`. None refers to its `Readers`, as a cycle would keep a generator open.
Maker = Callable[[bool], Any]
Makers = dict[int, Maker | None]


class _Source:
    """An iterator, and the latest items that its readers have taken from it."""

    def __init__(self, items: Any, label: str) -> None:
        self.items, self.label = items, label
        self.kept: deque[tuple[Any, int]] = deque()  # with their sizes
        self.count = self.size = 0
        self.end: BaseException | None = None  # what each reader gets after the last item
        self.owner: object = None  # the reader that has bypassed `kept`
        self.why_lost = _LOST
        self.lock = RLock()
        self.turn: Any = None  # the lock of async readers
        self._search = Readers(None, label, together=False)

    def is_lost(self, at: int, reader: object = None) -> bool:
        return at < self.count - len(self.kept) or (self.owner or reader) is not reader

    def keep(self, item: Any) -> None:
        kept, size = self.kept, sys.getsizeof(item, 0)
        if kept and kept[-1][0] is item and type(item).__hash__ is None:
            kept.clear()  # one object is refilled, so its earlier content is gone
            self.size = 0
        kept.append((item, size))
        self.count += 1
        self.size += size
        while len(kept) > ITEMS_MAX or (self.size > BYTES_MAX and len(kept) > 1):
            self.size -= kept.popleft()[1]

    def again(self, item: Any) -> Any:
        """Return an item for a later reader. A used iterator or file in it fails if it is read."""
        if not self._search.finds_in(item):
            return item
        readers = Readers(item, self.label, False, {id(item): None})
        readers.skipped = [item]
        return readers.last()

    def stop(self, error: BaseException) -> None:
        is_interrupted = not isinstance(error, Exception)
        self.end = FlowInputError(self.label, None, _LOST) if is_interrupted else error


class _View:
    """Stands for an object that others read too, and therefore does not close it."""

    _target: Any

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return self._target.__class__  # type: ignore[no-any-return]

    def __bool__(self) -> bool:
        return True

    def __enter__(self) -> Any:
        return self

    def __exit__(self, *_: object) -> None:
        pass

    def close(self) -> None:
        pass

    async def aclose(self) -> None:
        pass


class _Reader(_View):
    def __init__(self, source: _Source, at: int) -> None:
        self._source, self._at, self._target = source, at, source.items

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        if name.startswith(_READS) and name != "readable" and callable(found):
            self._check(self._at == self._source.count)
            self._source.owner = self
        return found

    def __reduce_ex__(self, protocol: Any) -> Any:
        self._check(self._at == self._source.count)
        return copy, (self._target,)

    def _check(self, holds: bool = True) -> None:
        if not holds or self._source.is_lost(self._at, self):
            raise FlowInputError(self._source.label, None, self._source.why_lost)

    def _is_ahead(self) -> bool:
        self._check()
        return self._at == self._source.count and self._source.end is None

    def _take(self, *, is_new: bool = False) -> Any:
        source = self._source
        if self._at == source.count:
            assert source.end is not None
            raise source.end
        self._at += 1
        item = source.kept[self._at - 1 - source.count][0]
        return item if is_new or type(item) in _SCALARS else source.again(item)


class _SyncReader(_Reader):
    def __iter__(self) -> Any:
        return self

    def __next__(self) -> Any:
        source = self._source
        with source.lock:
            if is_new := self._is_ahead():
                try:
                    source.keep(next(source.items))
                except BaseException as error:
                    source.stop(error)
                    raise
            return self._take(is_new=is_new)


class _AsyncReader(_Reader):
    def __aiter__(self) -> Any:
        return self

    async def __anext__(self) -> Any:
        source = self._source
        if source.turn is None:
            from asyncio import Lock  # noqa: PLC0415

            source.turn = Lock()
        if not self._is_ahead():
            return self._take()
        async with source.turn:
            if is_new := self._is_ahead():
                try:
                    source.keep(await anext(source.items))
                except BaseException as error:
                    source.stop(error)
                    raise
            return self._take(is_new=is_new)


class _FileReader(_View):
    """A file with a position of its own. The latest one of a `_Turns` has the real position."""

    def __init__(self, file: Any, at: int | None, lock: RLock, turns: Any = None) -> None:
        self._target, self._at, self._lock, self._turns = file, at, lock, turns and ref(turns)

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        return partial(self._call, found) if callable(found) else found

    def __reduce_ex__(self, protocol: Any) -> Any:
        self._target.seek(self.tell())
        return copy, (self._target,)

    def _call(self, method: Callable[..., Any], *args: Any, **kwargs: Any) -> Any:
        with self._lock:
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


class _Turns:
    """Makes one reader of a file after the other, while earlier ones may still read."""

    def __init__(self, file: Any, at: int) -> None:
        self._lock = file._lock if type(file) is _FileReader else RLock()
        if type(file) is _FileReader and file._at is None and file._turns() is None:
            file = file._target  # nothing can replace that reader, and each call would add one
        self._file, self._at, self._latest = file, at, _FileReader(file, at, self._lock)

    def __call__(self, _: bool) -> Any:
        with self._lock, suppress(ValueError):  # the reader of a closed file gets this error itself
            with suppress(OSError):  # a text file has no position while it is iterated
                self._latest._at = self._file.tell()
            self._file.seek(self._at)
        self._latest = _FileReader(self._file, None, self._lock, self)
        return self._latest


@lru_cache(1024)
def _kind_of(cls: Any) -> str | None:
    if issubclass(cls, list | tuple | dict):
        return "items"
    if any(each.__module__ == "holon_actors.typed_values.files" for each in cls.__mro__):
        return "upload" if hasattr(cls, "_append") else None
    is_file = cls.__module__ in ("_io", "tempfile") or hasattr(cls, "seekable")
    if cls is _FileReader or (is_file and hasattr(cls, "__iter__")):
        return "file"
    if issubclass(cls, Iterator | AsyncIterator):
        if issubclass(cls, _Reader) or cls.__module__.startswith(_OF_ITEMS):
            return "iterator"
        if not any(hasattr(cls, name) for name in ("execute", "__enter__", "__aenter__")):
            return "iterator"
        # A connection or a subscription is passed on to be used, and not for its items.
        return None if any(hasattr(cls, name) for name in _COMMANDS) else "stream"
    has_fields = hasattr(cls, "__dataclass_fields__") or hasattr(cls, "__pydantic_fields__")
    return "fields" if has_fields or cls in (CallArguments, Ok) else None


class Readers:
    """The inputs of the readers of one value. Unless they read `together`, one after the other
    gets the same dicts, lists and models, so that each sees what the earlier ones have changed.
    """

    def __init__(
        self, value: Any, label: str, together: bool, known: Makers | None = None, overlap: int = 0
    ) -> None:
        """With the makers that are `known` already, by id, all of the value is searched."""
        self._label, self._together, self._is_complete = label, together, known is not None
        self._starts: list[tuple[_Source, int]] = []
        self._seen, self._overlap = known or {}, overlap
        self._plain: dict[int, Any] = {}  # by id, the parts of an item, which others may share
        self._searched_max, self._budget = _SEARCHED_MIN, _BUDGET  # see `finds_in`
        self.skipped: list[Any] = []  # the parts that were not searched to their end
        self.searched = 0  # values in them that `hidden` has looked at
        self.has_iterator = False
        try:
            made = self._maker(value, 0)
        except RecursionError:
            reason = "the input is nested too deeply to share an iterator or a file in it"
            raise FlowInputError(label, None, f"{reason}; pass a list") from None
        self.is_plain = made is None
        self._make = made or (lambda _: value)

    def next(self, *, is_last: bool = False) -> Any:
        """Return the input of another reader. With `is_last`, all others have finished."""
        return self._make(is_last)

    def last(self) -> Any:
        """Return the input of the last reader. A part that is lost fails when it is read."""
        value = self.next(is_last=not (self._together or self._overlap))
        lost = {id(each): self._lost(each) for each in self.used()}
        return Readers(value, self._label, True, lost).next(is_last=True) if lost else value

    def can_repeat(self, error: BaseException) -> bool:
        """Return whether another attempt would get the whole input. If not, `error` gets a note."""
        is_lost = any(source.is_lost(at) for source, at in self._starts)
        if is_lost or self.used():
            add_note(error, f"not retried: {_LOST if is_lost else _FOUND_LATE}")
            return False
        return True

    def finds_in(self, item: Any) -> bool:
        """Return whether an item has an iterator or a file. As items may share a table, the parts
        of the largest plain one are skipped once the budget is spent, see `_Tables`.
        """
        if _is_flat(item):
            return False
        seen: dict[int, Any] = {}
        self.skipped, self.searched = [item], 0
        self._plain.pop(id(item), None)  # it may have been refilled
        found = self.hidden(seen)
        self._budget -= self.searched
        if not found and self._budget < 0 and self.searched > self._searched_max:
            self._plain, self._searched_max = seen, self.searched
        return bool(found)

    def hidden(self, seen: dict[int, Any] | None = None) -> list[Any]:
        """Return the iterators and files in the skipped parts. `seen` gets the containers."""
        found, parts, seen = [], self.skipped, {} if seen is None else seen
        while parts:  # by level, for speed
            self.searched += len(parts)
            if not (classes := set(filter(_kind_of, set(map(type, parts))))):
                break
            parts = [*compress(parts, map(classes.__contains__, map(type, parts)))]
            new = dict(zip(map(id, parts), parts, strict=True))
            if repeated := new.keys() & self._plain.keys():
                warn_once(_REPEATED, self._label, "container")
            for key in repeated | (new.keys() & seen.keys()):
                del new[key]
            seen.update(new)
            if read := {cls for cls in classes if _kind_of(cls) in ("iterator", "stream", "file")}:
                found += [new.pop(key) for key in [*new] if type(new[key]) in read]
            parts = gc.get_referents(*new.values())
        return [each for each in found if readers_of(each, self._label) or _is_rewindable(each)]

    def used(self) -> list[Any]:
        """Return those of them that may have been read."""
        return [each for each in self.hidden() if not _is_at_start(each)]

    def _lost(self, items: Any) -> Maker | None:
        source = _Source(items, self._label)
        source.owner, source.why_lost = source, _FOUND_LATE
        return lambda _: (_AsyncReader if hasattr(items, "__anext__") else _SyncReader)(source, 0)

    def _maker(self, value: Any, depth: int) -> Maker | None:
        kind = _kind_of(type(value))  # type: ignore[arg-type]
        if kind is None:
            return None
        if depth > 6 and not self._is_complete:
            self.skipped.append(value)
            return None
        if id(value) not in self._seen:
            self._seen[id(value)] = None  # it may contain itself
            if kind == "iterator":
                made, self.has_iterator = self._of_iterator(value), True
            elif kind in ("file", "upload"):
                made = self._of_file(value) if kind == "file" else self._of_upload(value)
            elif kind == "stream":
                made = self._of_stream(value)
            else:
                made = self._of_container(value, kind == "fields", depth)
            self._seen[id(value)] = made
        return self._seen[id(value)]

    def _of_stream(self, items: Any) -> Maker | None:
        """A cursor, or an iterator that has to be closed, may not work behind a `_Reader`."""
        if hasattr(type(items), "execute") and getattr(items, "description", None) is None:
            return None  # it has no rows
        label, readers = self._label, count()

        def make(_: bool) -> Any:
            if next(readers):
                warn_once(_AS_IT_IS, label, type(items).__name__)
            return items

        return make

    def _of_iterator(self, items: Any) -> Maker | None:
        if type(items) in _IN_MEMORY and not _yields_read_once(items, self._label):
            start, unused = copy(items), [items]
            return lambda _: unused.pop() if unused else copy(start)
        is_reader = issubclass(type(items), _Reader)
        source, at = (items._source, items._at) if is_reader else (_Source(items, self._label), 0)
        if source.owner is not None:
            source, at = _Source(items, self._label), 0
        self._starts.append((source, at))
        reader = _SyncReader if hasattr(type(items), "__next__") else _AsyncReader

        def make(is_last: bool) -> Any:
            is_unread = source.count == at and source.end is None and source.owner is None
            return items if is_last and is_unread else reader(source, at)

        return make

    def _of_file(self, file: Any, *, is_shared: bool = False) -> Maker | None:
        try:
            if not hasattr(file, "__enter__") or not file.readable():
                return None
            if not file.seekable():
                return None if file.writable() else self._of_iterator(file)
            at = file.tell()
            is_output = file.writable() and file.seek(0, SEEK_END) == file.seek(at)
        except ValueError:  # it is closed
            return None
        except (OSError, AttributeError):  # a text file has no position while it is iterated
            return self._of_iterator(file) if isinstance(file, Iterator) else None
        if is_output:
            return None
        lock, is_shared = RLock(), is_shared or self._together

        def make(is_last: bool) -> Any:
            if is_shared and not is_last:
                return _FileReader(file, at, lock)
            with suppress(ValueError):  # the reader of a closed file gets this error itself
                file.seek(at)
            return file

        return _Turns(file, at) if self._overlap and not is_shared else make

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

    def _of_container(self, value: Any, has_fields: bool, depth: int) -> Maker | None:
        if has_fields:
            names = getattr(value, "__dict__", None) or getattr(value, "__match_args__", ())
            entries: Any = [(name, getattr(value, name, None)) for name in names]
        else:
            entries = value.items() if isinstance(value, dict) else enumerate(value)
            items = value.values() if isinstance(value, dict) else value
            if not self._is_complete and _SCALARS.issuperset(map(type, islice(items, 1000))):
                self.skipped += [value] if len(value) > 1000 else []
                return None
        makers: dict[Any, Maker] = {}
        given: dict[Any, Any] = {}
        effort, together = 0, self._together
        for key, item in entries:
            if type(item) in _SCALARS:
                effort += 1
            elif (maker := self._maker(item, depth + 1)) is not None:
                makers[key], given[key] = maker, item
            else:
                effort += 50 if isinstance(value, list) else 10
            if effort > 1000 and not makers and not self._is_complete:
                self.skipped.append(value)
                break
        if not makers:
            return None
        # The thread of a stage may look into its container late, so the next readers get copies.
        turns = chain([given], repeat(None if self._overlap == STAGE_THREAD else given))
        return lambda last: _filled(value, makers, None if together else next(turns), last)


@lru_cache(1024)
def warn_once(message: str, *values: str) -> None:
    """Log a warning, unless the same one was logged before."""
    import logging  # noqa: PLC0415

    logging.getLogger("holon_actors.flows").warning(message, *values)


def _search_of(parts: list[Any], label: str) -> Readers:
    """Return readers that only search some values, see `hidden`."""
    readers = Readers(None, label, together=False)
    readers.skipped = parts
    return readers


def _yields_read_once(items: Any, label: str) -> bool:
    """Return whether the list of an iterator has an iterator or a file."""
    return _tables.has_hidden(_search_of([*items.__reduce__()[1]], label), label)


def _is_rewindable(file: Any) -> bool:
    """Return whether a file that looks like an output may be an input that was read to its end."""
    with suppress(AttributeError, ValueError):
        return bool(file.readable() and file.seekable())
    return False


def _is_at_start(items: Any) -> bool:
    """Return whether an iterator or a file is known to be unread."""
    if type(items) in _IN_MEMORY:
        return bool(items.__reduce__()[2:] == (0,))
    with suppress(AttributeError, OSError):
        return getgeneratorstate(items) == GEN_CREATED if isgenerator(items) else not items.tell()
    return False


def _filled(
    value: Any, makers: dict[Any, Maker], given: dict[Any, Any] | None, is_last: bool
) -> Any:
    """Return a container with new readers in it: a copy, or itself if it has `given` in it."""
    if isinstance(value, tuple):
        items = [makers[at](is_last) if at in makers else item for at, item in enumerate(value)]
        return tuple.__new__(type(value), items)
    made = copy(value) if given is None else value
    get: Any = getitem if isinstance(made, list | dict) else getattr
    put: Any = setitem if get is getitem else object.__setattr__
    for key, maker in makers.items():
        with suppress(LookupError):  # what a reader has removed or replaced stays so
            if given is None:
                put(made, key, maker(is_last))
            elif get(made, key) is given[key]:
                given[key] = maker(is_last)
                put(made, key, given[key])
    return made


class _Table:
    """A large container that was plain, and has come again."""

    def __init__(self, part: Any, budget: int) -> None:
        self.part, self.length = part, len(part)
        self.budget = budget  # values that may still be searched in it
        self.was_skipped = False  # since its last whole search

    def appended(self) -> Any:
        if isinstance(self.part, dict):
            return [*islice(reversed(self.part.values()), max(len(self.part) - self.length, 0))]
        return self.part[self.length :]


class _Tables:
    """Limits the searches of containers that come again and again, such as a table that all items
    of a `map` share, or the time would grow with the product of both sizes. Beyond its budget, one
    is searched at intervals, and in between only for what is appended. That is logged, and an
    iterator that is found too late is an error.

    A list or dict has no weak references. So one is kept from its second search on, and only until
    nothing else refers to it at a later search, or until the next full garbage collection.
    """

    def __init__(self) -> None:
        self._seen_once: deque[int] = deque(maxlen=_TABLES_MAX)
        self._known: dict[int, _Table] = {}  # by id
        self._spent: dict[int, int] = {}  # lengths by id: no budget at the last collection

    def has_hidden(self, readers: Readers, label: str) -> bool:
        """Return whether the skipped parts of a value have an iterator or a file."""
        parts = readers.skipped
        tables = {id(part): table for part in parts if (table := self._known.get(id(part)))}
        readers.skipped = [tables[id(p)].appended() if id(p) in tables else p for p in parts]
        if readers.hidden():
            return True
        self._note([part for part in parts if id(part) not in tables], readers.searched)
        return any(self._has_hidden(table, label) for table in tables.values())

    def _has_hidden(self, table: _Table, label: str) -> bool:
        table.length = len(table.part)
        if table.budget <= 0:
            table.budget += _BUDGET_PER_USE
            table.was_skipped = True
            warn_once(_REPEATED, label, type(table.part).__name__)
            return False
        readers = _search_of([table.part], label)
        if found := readers.hidden():
            self._known.pop(id(table.part), None)
            if table.was_skipped and not all(map(_is_at_start, found)):
                raise FlowInputError(label, None, _MISSED)
        table.budget += _BUDGET_PER_USE - readers.searched
        table.was_skipped = False
        return bool(found)

    def _note(self, parts: list[Any], searched: int) -> None:
        """Note parts that are plain, after a search through a number of values."""
        for key, table in self._known.copy().items():
            if sys.getrefcount(table.part) <= 2:  # of the table, and of the call
                self._known.pop(key, None)
        for part in parts[:_TABLES_MAX] if searched >= _SEARCHED_MIN else ():
            if not isinstance(part, list | tuple | dict):
                continue
            if (key := id(part)) not in self._seen_once:
                self._seen_once.append(key)
            elif len(self._known) < _TABLES_MAX:
                if self._on_collection not in gc.callbacks:
                    gc.callbacks.append(self._on_collection)
                is_spent = self._spent.pop(key, None) == len(part)
                self._known[key] = _Table(part, 0 if is_spent else _BUDGET)

    def _on_collection(self, phase: str, info: dict[str, int]) -> None:
        if info["generation"] == 2 and phase == "start":
            known, self._known = self._known, {}
            self._spent = {key: table.length for key, table in known.items() if table.budget <= 0}


_tables = _Tables()


def _is_flat(value: Any) -> bool:
    """Return whether it is clear at once that a value has no iterator or file."""
    cls: Any = type(value)
    if cls is dict or cls is list or cls is tuple:
        items = value.values() if cls is dict else value
        return len(items) <= 1000 and _SCALARS.issuperset(map(type, items))
    if (kind := _kind_of(cls)) == "fields" and (fields := getattr(value, "__dict__", None)):
        return _SCALARS.issuperset(map(type, fields.values()))
    return kind is None


def readers_of(
    value: Any, label: str, overlap: int = 0, together: bool = False, is_complete: bool = False
) -> Readers | None:
    """Return the readers of a value, or None if it can be given to all as it is. Without `together`
    or `is_complete` they are attempts, which have to use `can_repeat` or `last`. With
    `overlap`, the thread of a failed attempt may still read during the next.
    """
    if type(value) in _SCALARS or _is_flat(value):
        return None
    readers = Readers(value, label, together, None, overlap)
    if readers.skipped and (together or is_complete):
        if _tables.has_hidden(readers, label):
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
    return bool(_search_of([value], "").hidden())


def inputs_for(count: int, value: Any, label: str) -> list[Any]:
    """Return the inputs of `count` branches, which may read at the same time."""
    readers = readers_of(value, label, together=True) if count > 1 else None
    return [value] * count if readers is None else [readers.next() for _ in range(count)]
