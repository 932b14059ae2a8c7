"""Stand-ins for an iterator or a file, each of which reads it from a position of its own."""

from __future__ import annotations

import sys
from collections import deque
from collections.abc import Callable, Generator
from contextlib import suppress
from copy import copy
from functools import partial
from threading import RLock
from types import GeneratorType, coroutine
from typing import TYPE_CHECKING, Any
from weakref import WeakSet, ref

from holon_actors.flows._input_classes import may_restart
from holon_actors.flows.errors import FlowInputError

if TYPE_CHECKING:
    from holon_actors.flows.read_once import ItemChecks

ITEMS_MAX = 10_000
BYTES_MAX = 32 * 2**20
_READS = ("read", "fetch", "recv", "send", "asend", "iter_", "get_chunk")  # bypass the kept items
_LOST = (
    "the input can be read only once, and an earlier reader has used it up (at most"
    f" {ITEMS_MAX:,} items or {BYTES_MAX >> 20} MiB are kept); pass a list"
)
_REFILLED = (
    "the input can be read only once, and it has changed an item after an earlier reader got it;"
    " yield a new object for each item"
)


class Source:
    """An iterator, and the latest items that its readers have taken from it."""

    def __init__(self, items: Any, label: str, checks: ItemChecks) -> None:
        self.items, self.label, self.checks = items, label, checks
        self.kept: deque[tuple[Any, int]] = deque()  # with their sizes
        self.count = self.size = 0
        self.is_limited = True
        self.end: BaseException | None = None  # what each reader gets after the last item
        self.users: WeakSet[object] = WeakSet()  # while it has any, no reader closes the iterator
        self.latest = 0  # the id of the latest reader
        self.steps = items  # or what its own `__iter__` has returned
        self.owner: object = None  # the reader that has bypassed `kept`
        self.why_lost = _LOST
        self.lock = RLock()
        self.turn: Any = None  # the lock of async readers

    def is_lost(self, at: int, reader: object = None) -> bool:
        """Return whether a reader cannot get the item at a position."""
        return at < self.count - len(self.kept) or (self.owner or reader) is not reader

    def latest_content(self) -> tuple[object, list[int]] | None:
        """Return the content of the latest item, and the checksums of the buffers in it."""
        # An iterator that refills its items shows that early.
        is_watched = self.kept and (self.count <= ITEMS_MAX or self.why_lost is _REFILLED)
        return self.checks.content_of(self.kept[-1][0]) if is_watched else None

    def advance(self, step: Callable[[Any], Any], value: Any) -> Any:
        """Run the iterator's code. If that changes the latest item, the earlier ones are lost."""
        before = self.latest_content()
        try:
            return step(value)
        finally:
            if before is not None and before != self.latest_content():
                self.forget()

    def keep(self, item: Any) -> None:
        """Keep a new item."""
        kept, size = self.kept, sys.getsizeof(item, 0)
        if kept and kept[-1][0] is item and type(item).__hash__ is None:
            self.forget()
        kept.append((item, size))
        self.count += 1
        self.size += size
        while self.is_limited and len(kept) > (ITEMS_MAX if self.size <= BYTES_MAX else 1):
            self.size -= kept.popleft()[1]

    def stop(self, error: BaseException) -> None:
        """Note what the iterator has raised in place of an item."""
        is_interrupted = not isinstance(error, Exception)
        self.end = FlowInputError(self.label, None, _LOST) if is_interrupted else error

    def forget(self) -> None:
        """Drop the kept items, as they have changed."""
        self.kept.clear()
        self.size, self.why_lost = 0, _REFILLED


@coroutine
def _advanced(source: Source) -> Generator[Any, Any, Any]:
    """Await the next item. While that is suspended, readers may change their items. A change of a
    buffer counts nevertheless, as the event loop or a thread may be filling it.
    """
    awaited, before = source.advance(anext, source.steps), source.latest_content()
    steps = awaited if isinstance(awaited, GeneratorType) else awaited.__await__()
    step: Callable[[Any], Any] = steps.send
    sent = None
    while True:
        try:
            waiting = source.advance(step, sent)
        except StopIteration as end:
            if before and before[1] and (now := source.latest_content()) and now[1] != before[1]:
                source.forget()
            return end.value
        try:
            step, sent = steps.send, (yield waiting)
        except BaseException as error:  # noqa: BLE001  # such as a cancellation
            step, sent = steps.throw, error


class _View:
    """Stands for an object that others read too, and closes it only once no other can follow."""

    _target: Any

    @property  # type: ignore[misc]
    def __class__(self) -> type:
        return self._target.__class__  # type: ignore[no-any-return]

    def __bool__(self) -> bool:
        return True

    def __enter__(self) -> Any:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        if self._is_last() and hasattr(self._target, "close"):
            self._target.close()

    async def aclose(self) -> None:
        if self._is_last() and hasattr(self._target, "aclose"):
            await self._target.aclose()

    def _is_last(self) -> bool:
        """Return whether no other reader can follow. Subclasses know when that is so."""
        return False


class Reader(_View):
    """Reads a `Source` from a position. A `parent` advances with it, as the iterator would."""

    def __init__(self, source: Source, at: int, parent: Reader | None = None) -> None:
        self._source, self._at, self._target = source, at, source.items
        self._parent = ref(self if parent is None else parent)
        source.latest = id(self)

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        if name.startswith(_READS) and name != "readable" and callable(found):
            self._check(self._at == self._source.count)
            self._source.owner = self
        return found

    def __reduce_ex__(self, protocol: Any) -> Any:
        self._check(self._at == self._source.count)
        return copy, (self._target,)

    def _is_last(self) -> bool:
        source = self._source
        if (is_last := source.latest == id(self) and not source.users) and source.end is None:
            source.owner = source.owner or self  # an earlier reader fails, and does not end early
        return is_last

    def _iterated(self, name: str) -> Any:
        """Call a method like `__iter__` unless it only returns the iterator: it may restart."""
        source, method = self._source, getattr(type(self._target), name, None)
        if (code := getattr(method, "__code__", None)) is None or not code.co_names:
            return self
        with source.lock:
            if self._at and may_restart(code):
                self._check(self._at == source.count)
                source.owner = self
            if source.owner is self:
                return getattr(self._target, name)()
            if not source.count and source.end is None:
                source.steps = getattr(self._target, name)()
        return self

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
        reader = self._parent()
        while reader is not None and reader._at < self._at:
            reader._at, reader = self._at, reader._parent()
        item = source.kept[self._at - 1 - source.count][0]
        return item if is_new else source.checks.again(item)


class SyncReader(Reader):
    """The reader of an iterator."""

    def __iter__(self) -> Any:
        return self._iterated("__iter__")

    def __next__(self) -> Any:
        source = self._source
        with source.lock:
            if is_new := self._is_ahead():
                try:
                    source.keep(source.advance(next, source.steps))
                except BaseException as error:
                    source.stop(error)
                    raise
            return self._take(is_new=is_new)


class LazyReader(SyncReader):
    """The reader of an iterator of pydantic. Like that, it is stored as a list: see `is_lazy`."""

    def unread_items(self) -> SyncReader:
        """Return another reader, for a list. All its items are kept, as that keeps them anyway."""
        self._source.is_limited = False
        return SyncReader(self._source, self._at)


class AsyncReader(Reader):
    """The reader of an async iterator."""

    def __aiter__(self) -> Any:
        return self._iterated("__aiter__")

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
                    source.keep(await _advanced(source))
                except BaseException as error:
                    source.stop(error)
                    raise
            return self._take(is_new=is_new)


class FileReader(_View):
    """A file with a position of its own. The latest one of a `Turns` has the real position."""

    def __init__(self, file: Any, at: int | None, lock: RLock, turns: Any = None) -> None:
        self._target, self._at, self._lock, self._turns = file, at, lock, turns and ref(turns)

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        return partial(self._call, found) if callable(found) else found

    def __reduce_ex__(self, protocol: Any) -> Any:
        self._target.seek(self.tell())
        return copy, (self._target,)

    def _is_last(self) -> bool:
        return self._at is None and self._turns() is None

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
            self._file.seek(self._at)
        self._latest = FileReader(self._file, None, self._lock, self)
        return self._latest
