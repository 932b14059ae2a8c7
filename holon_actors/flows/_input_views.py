"""Stand-ins for an iterator, each of which reads it from a position of its own."""

from __future__ import annotations

import gc
import sys
from collections import deque
from collections.abc import Callable, Generator
from copy import copy
from functools import partial
from itertools import filterfalse
from threading import RLock
from types import AsyncGeneratorType, BuiltinMethodType, GeneratorType, MethodType, coroutine
from typing import TYPE_CHECKING, Any, NamedTuple
from weakref import WeakSet, ref

from holon_actors.flows._input_classes import may_restart
from holon_actors.flows.errors import FlowInputError

if TYPE_CHECKING:
    from holon_actors.flows.read_once import ItemChecks

ITEMS_MAX = 10_000
BYTES_MAX = 32 * 2**20
_READS = ("read", "fetch", "recv", "send", "asend", "iter_", "get_chunk")  # bypass the kept items
_QUERIES = ("execute", "callproc", "copy", "stream")  # of a cursor
_FETCHES = ("fetch", "all", "first", "one", "scalar", "mappings", "partitions", "scroll", "freeze")
_LOST = (
    "the input can be read only once, and an earlier reader has used it up (at most"
    f" {ITEMS_MAX:,} items or {BYTES_MAX >> 20} MiB are kept); pass a list"
)
_REFILLED = (
    "the input can be read only once, and it has changed an item after an earlier reader got it;"
    " yield a new object for each item"
)
_INTERRUPTED = (
    "the input can be read only once, and a reader was cancelled while it waited for an item;"
    " pass a list"
)
_SIZED_EVERY = 16  # small items; those in between count as much as the last one that was measured
_HEADER_BYTES = 48  # of a string, which are no data
_SAMPLE = 100  # of the parts on one level of an item


class _Kept(NamedTuple):
    item: Any
    size: int
    is_error: bool  # which the iterator has raised in place of an item
    line: int | None  # the `line_num` of a CSV reader before it


class Source:
    """An iterator, and the latest items that its readers have taken from it."""

    def __init__(self, items: Any, label: str, checks: ItemChecks) -> None:
        self.items, self.label, self.checks = items, label, checks
        self.kept: deque[_Kept] = deque()
        self.count = self.size = self._size_of_parts = 0
        self._measured: dict[int, Any] = {}  # large parts of the kept items, by id
        self._has_lines = items.__class__.__module__ in ("csv", "_csv")
        self._line = items.line_num if self._has_lines else None
        self.error: BaseException | None = None  # the latest of the iterator itself
        self.new_query_at = sys.maxsize  # from there on, a cursor has the rows of another query
        self.heirs: list[Reader] = []  # the parents of a cursor's `owner`, which go on after it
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
        return self.checks.content_of(self.kept[-1].item) if is_watched else None

    def advance(self, step: Callable[[Any], Any], value: Any) -> Any:
        """Run the iterator's code. If that changes the latest item, the earlier ones are lost."""
        before = self.latest_content()
        try:
            return step(value)
        finally:
            if before is not None and before != self.latest_content():
                self.forget()

    def keep(self, item: Any, *, is_error: bool = False) -> None:
        """Keep a new item."""
        is_large = self._size_of_parts > BYTES_MAX // ITEMS_MAX and self.count == len(self.kept)
        if is_large or self.count < _SIZED_EVERY or not self.count % _SIZED_EVERY:
            self._size_of_parts = self._measure(item)
        kept, size = self.kept, sys.getsizeof(item, 0) + self._size_of_parts
        if kept and kept[-1].item is item and type(item).__hash__ is None:
            self.forget()
        kept.append(_Kept(item, size, is_error, self._line))
        self._line = self.items.line_num if self._has_lines else None
        self.count += 1
        self.size += size
        while self.is_limited and len(kept) > (1 if self._has_too_many_bytes() else ITEMS_MAX):
            self.size -= kept.popleft().size

    def _has_too_many_bytes(self) -> bool:
        """Items that others refer to, such as the rows of a list, take no further memory."""
        if self.size <= BYTES_MAX or self.count > len(self.kept):
            return self.size > BYTES_MAX
        middle = self.kept[(self.count - 1) // 2]
        if sys.getrefcount(middle.item) > 2:  # of `kept`, and of the call
            return False
        parts = gc.get_referents(middle.item)  # such as the pair of `enumerate`
        large = [at for at in range(len(parts)) if sys.getsizeof(parts[at], 0) > middle.size / 2]
        return not any(
            sys.getrefcount(parts[at]) > 3 + (id(parts[at]) in self._measured) for at in large
        )

    def _measure(self, item: Any) -> int:
        """Estimate the bytes of the data in an item, without what an earlier item has too."""
        size, scale, level, found = 0, 1, [item], dict[int, Any]()
        for _ in range(5):
            parts = gc.get_referents(*filter(self.checks.has_parts, level))
            scale *= (step := len(parts) // _SAMPLE + 1)
            new = {id(each): each for each in parts[::step] if id(each) not in found}
            level = [each for key, each in new.items() if key not in self._measured]
            leaves = filterfalse(self.checks.has_parts, level)
            size += scale * sum(max(sys.getsizeof(each, 0) - _HEADER_BYTES, 8) for each in leaves)
            found |= {key: each for key, each in new.items() if self._may_be_large(each)}
        if self.count > len(self.kept):
            self._measured.clear()
        self._measured |= found
        return size if self.count else 0

    def _may_be_large(self, part: Any) -> bool:
        return self.checks.has_parts(part) or sys.getsizeof(part, 0) > 1000

    def keep_error(self, error: BaseException) -> bool:
        """Note what the iterator has raised in place of an item. Returns whether it can go on."""
        if isinstance(error, StopIteration | StopAsyncIteration):
            self.end = error
        elif isinstance(error, Exception):  # such as for a bad row, which a reader may skip
            self.error = error
            self.keep(error, is_error=True)
        elif type(self.steps) in (GeneratorType, AsyncGeneratorType):
            self.end = FlowInputError(self.label, None, _INTERRUPTED)
        else:  # only the cancelled reader knows whether that has lost an item
            self.keep(FlowInputError(self.label, None, _INTERRUPTED), is_error=True)
        return self.end is None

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


class View:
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


class Reader(View):
    """Reads a `Source` from a position. A `parent` advances with it, as the iterator would."""

    def __init__(self, source: Source, at: int, parent: Reader | None = None) -> None:
        self._source, self._at, self._target = source, at, source.items
        self._parent = ref(self if parent is None else parent)
        source.latest = id(self)

    def __getattr__(self, name: str) -> Any:
        found, source = getattr(self._target, name), self._source
        if name.startswith(_READS) and name != "readable" and callable(found):
            self._take_over()
        if name == "line_num" and 0 < (behind := source.count - self._at) <= len(source.kept):
            return found if (line := source.kept[-behind].line) is None else line
        return found

    def _take_over(self) -> None:
        """Become the only reader, which uses the iterator itself."""
        self._check(self._at == self._source.count)
        self._source.owner = self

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
                self._take_over()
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
        item, _, is_error, _ = source.kept[self._at - source.count]
        self._advance()
        if is_error:
            raise item
        return item if is_new else source.checks.again(item)

    def _advance(self) -> None:
        self._at += 1
        reader = self._parent()
        while reader is not None and reader._at < self._at:
            reader._at, reader = self._at, reader._parent()

    def _note(self, error: BaseException) -> None:
        """Note an error of the iterator, which this reader gets."""
        if not self._source.keep_error(error):
            return
        if isinstance(error, Exception):
            self._advance()
        else:  # an outer reader knows nothing of the cancellation
            self._at += 1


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
                    self._note(error)
                    raise
            return self._take(is_new=is_new)


def set_on_target(view: View, name: str, value: Any) -> None:
    """A `__setattr__` that sets public attributes on the object that a view stands for."""
    if name.startswith("_"):
        object.__setattr__(view, name, value)
    else:
        setattr(view._target, name, value)


class CursorReader(SyncReader):
    """The reader of a query's rows. The methods of the cursor may read them, or replace them."""

    __setattr__ = set_on_target

    def __init__(self, source: Source, at: int, parent: Any = None) -> None:
        super().__init__(source, at, parent)
        self._start = at
        self._parents: list[Reader] = [] if parent is None else [parent, *parent._parents]

    def __getattr__(self, name: str) -> Any:
        found = getattr(self._target, name)
        is_method = isinstance(found, MethodType | BuiltinMethodType | partial)
        return partial(self._call, name, found) if is_method else found

    def _call(self, name: str, method: Callable[..., Any], /, *args: Any, **kwargs: Any) -> Any:
        source = self._source
        is_rewound = name == "scroll" and "absolute" in (*args, *kwargs.values())
        is_query = is_rewound or name.startswith(_QUERIES)
        if (is_query or name.startswith(_FETCHES)) and not self._is_direct():
            is_unread = self._start == source.count and not (source.owner or source.end)
            if is_query and is_unread and source not in source.users:  # which it is for branches
                source.new_query_at = source.count
            else:
                if not is_query:
                    self._take_over()
                source.owner, source.heirs = self, self._parents
        result = method(*args, **kwargs)
        return self if result is self._target else result

    def _is_direct(self) -> bool:
        owners = (self._source.owner, *self._source.heirs)
        return self._at >= self._source.new_query_at or any(each is self for each in owners)

    def __eq__(self, other: object) -> bool:
        return other is self or bool(self._target == other)

    def __hash__(self) -> int:
        return hash(self._target)

    def __iter__(self) -> Any:
        return self if self._is_direct() else super().__iter__()

    def close(self) -> None:
        self._target.close()  # at once, as it may hold a lock; a later reader gets its error

    def __next__(self) -> Any:
        return next(self._target) if self._is_direct() else super().__next__()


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
                    self._note(error)
                    raise
            return self._take(is_new=is_new)
