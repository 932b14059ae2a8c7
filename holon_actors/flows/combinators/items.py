"""Combinators for the items of an iterable: `map`, `filter` and `reduce`."""

# A coroutine function also matches the overload for plain ones; mypy takes the first that matches.
# mypy: disable-error-code="overload-overlap"

# `map` and `filter` shadow the built-in functions, as they do the same for flows.
# ruff: noqa: A001

from __future__ import annotations

from collections.abc import Callable, Collection, Coroutine, Iterable, Iterator
from dataclasses import dataclass
from functools import partial
from gc import get_referents
from itertools import chain, groupby
from typing import Any, ClassVar, overload

from holon_actors.flows._body import AsyncCall, Body, Part, SyncCall, Wiring, WrappingBody
from holon_actors.flows._input_search import Search
from holon_actors.flows.combinators._types import A, AsyncFunctionOf, B, FunctionOf
from holon_actors.flows.combinators.group import FailureOrder, gather_all
from holon_actors.flows.combinators.streams import without_items
from holon_actors.flows.decorator import to_flow
from holon_actors.flows.errors import FlowInputError
from holon_actors.flows.flow import AsyncFlow, Flow, SyncFlow, build
from holon_actors.flows.inputs import single
from holon_actors.flows.read_once import ItemChecks, readers_of
from holon_actors.flows.stages import summary_of
from holon_actors.flows.stopping import raise_if_stopped
from holon_actors.flows.wiring import extend_path
from holon_actors.typed_values.setting_checks import check_integer
from holon_actors.util.flow_warnings import warn_once

_EachAsync = Callable[[int, Any], Coroutine[Any, Any, Any]]
_END = object()
_WATCHED_ITEMS = 100  # the first ones, and then one in so many, as a check takes up to 0.3 ms
_GROUP: Any = type(next(groupby([0]))[1])
_REFILLED = "its input changes an item that is still needed; yield a new object for each item"


def items_of(value: Any, label: str) -> Iterable[Any]:
    """Return `value` if it is iterable. Raises FlowInputError."""
    if not isinstance(value, Iterable) and not isinstance(value := single(value, label), Iterable):
        raise FlowInputError(label, None, f"expected an iterable, got {type(value).__name__}")
    return value


def items_ahead(value: Any, label: str, *, are_in_use: bool = False) -> Iterable[Any]:
    """Like `items_of`, for a reader that takes the next item before it is done with the last.
    If they `are_in_use` meanwhile, it may be the reader that changes one.
    """
    items = items_of(value, label)
    is_collection = isinstance(items, Collection) and not hasattr(items, "close")  # unlike tqdm
    return items if is_collection else _unchanged(items, label, are_in_use)


def _unchanged(items: Iterable[Any], label: str, are_in_use: bool) -> Iterator[Any]:
    content_of, last, before = ItemChecks(label).content_of, None, None
    for at, item in enumerate(chain(items, [_END])):
        if before is not None and before != content_of(last):
            if item is last and type(item).__hash__ is None and not are_in_use:
                raise FlowInputError(label, None, _REFILLED)
            if not are_in_use or _mutable_parts(item) & _mutable_parts(last):
                warn_once("%s: %s", label, _REFILLED)
        if item is not _END:
            is_watched = at < _WATCHED_ITEMS or at % _WATCHED_ITEMS == 0 or item is last
            yield (last := _with_whole_group(item))
            before = content_of(last) if is_watched else None


def _mutable_parts(item: Any) -> set[int]:
    return {id(item), *(id(part) for part in get_referents(item) if type(part).__hash__ is None)}


def _with_whole_group(item: Any) -> Any:
    """Read a group of `itertools.groupby`, which the next group would empty."""
    if type(item) is tuple and any(type(part) is _GROUP for part in item):
        return tuple(_with_whole_group(part) for part in item)
    return iter(list(item)) if type(item) is _GROUP else item


@dataclass(frozen=True, eq=False, repr=False)
class MapBody(WrappingBody):
    """Runs a flow on every item; an async one on at most `concurrency` items at a time."""

    kind: ClassVar[str] = "map"
    locates: ClassVar[bool] = True
    concurrency: int | None = None

    @property
    def stays_in_engine(self) -> bool:
        """True, so that items get their own threads or processes."""
        return True

    def details(self) -> dict[str, Any]:
        return {} if self.concurrency is None else {"concurrency": self.concurrency}

    def sync(self, wiring: Wiring[SyncCall]) -> SyncCall:
        label, together = wiring.label, wiring.together
        (call,) = wiring.calls
        if together is not None:
            each = _each_sync(wiring, self.flow)
            return lambda value: together(
                (0, partial(each, at, item))
                for at, item in enumerate(items_ahead(value, label, are_in_use=True))
            )

        def run(value: Any) -> Any:
            results: list[Any] = []
            items = iter(items_of(value, label))
            for item in items:
                raise_if_stopped()
                try:
                    results.append(call(item))
                except Exception as error:
                    extend_path(error, f"{label}[{len(results)}]/", self.flow)
                    raise
            return results

        return run

    def asynchronous(self, wiring: Wiring[AsyncCall]) -> AsyncCall:
        label, limit = wiring.label, self.concurrency
        call = _each_async(wiring, self.flow)

        async def run(value: Any) -> Any:
            items, each = list(items_ahead(value, label)), _in_order(wiring, call)
            if limit is None or limit >= len(items):
                return await gather_all([each(at, item) for at, item in enumerate(items)])
            results: list[Any] = [None] * len(items)
            waiting = iter(enumerate(items))

            async def work() -> None:
                for at, item in waiting:
                    results[at] = await each(at, item)

            await gather_all([work() for _ in range(limit)])
            return results

        return run


@overload
def map(f: SyncFlow[A, B], concurrency: int | None = None) -> SyncFlow[Iterable[A], list[B]]: ...
@overload
def map(f: AsyncFlow[A, B], concurrency: int | None = None) -> AsyncFlow[Iterable[A], list[B]]: ...
@overload
def map(f: Flow[A, B], concurrency: int | None = None) -> Flow[Iterable[A], list[B]]: ...
@overload
def map(
    f: AsyncFunctionOf[A, B], concurrency: int | None = None
) -> AsyncFlow[Iterable[A], list[B]]: ...
@overload
def map(f: FunctionOf[A, B], concurrency: int | None = None) -> SyncFlow[Iterable[A], list[B]]: ...
def map(f: Callable[..., Any], concurrency: int | None = None) -> Any:
    """Run `f` on every item of an iterable and return a list of the results in order.

    An async `f` runs on the items concurrently; if it fails on one, the other runs are cancelled
    and the error is raised. A sync `f` runs on one item after the other, unless an engine runs it
    with thread or process isolation.

    Args:
        f: a flow or function of one item.
        concurrency: the maximum number of items that `f` processes concurrently. With None, an
            engine still limits the threads and processes that one call uses.

    Raises:
        ConfigError: `concurrency` is not an integer of at least 1.
        NotAFlow: `f` is not callable.
        FlowInputError: raised when the flow runs on an input that is not iterable.
    """
    if concurrency is not None:
        check_integer("map(concurrency)", concurrency, 1)
    return build(MapBody(to_flow(f), concurrency))


@dataclass(frozen=True, eq=False, repr=False)
class FilterBody(Body):
    """Returns the items for which a predicate holds."""

    kind: ClassVar[str] = "filter"
    locates: ClassVar[bool] = True
    predicate: Flow[Any, Any]

    @property
    def parts(self) -> tuple[Part, ...]:
        """The predicate."""
        return (Part("", self.predicate),)

    def sync(self, wiring: Wiring[SyncCall]) -> SyncCall:
        label, abandons = wiring.label, summary_of(self.predicate).abandons
        test = _each_sync(wiring, self.predicate)

        def run(value: Any) -> Any:
            items = for_predicate(value, label, abandons)
            return [again() if again else item for at, item, again in items if test(at, item)]

        return run

    def asynchronous(self, wiring: Wiring[AsyncCall]) -> AsyncCall:
        label, abandons = wiring.label, summary_of(self.predicate).abandons
        call = _each_async(wiring, self.predicate)

        async def run(value: Any) -> Any:
            items = list(for_predicate(items_ahead(value, label), label, abandons))
            test = _in_order(wiring, call)
            kept = await gather_all([test(at, item) for at, item, _ in items])
            return [again() if again else item for at, item, again in items if kept[at]]

        return run


def for_predicate(value: Any, label: str, abandons: int) -> Iterable[tuple[int, Any, Any]]:
    """Yield each position and item, with what makes the item again if it can be read only once."""
    search = Search()
    for at, item in enumerate(items_of(value, label)):
        has_input = search.finds_in(item, label)
        readers = has_input and readers_of(item, label, abandons, is_complete=True)
        yield (at, readers.next(), readers.last) if readers else (at, item, None)


@overload
def filter(predicate: AsyncFunctionOf[A, object]) -> AsyncFlow[Iterable[A], list[A]]: ...
@overload
def filter(
    predicate: SyncFlow[A, object] | FunctionOf[A, object],
) -> SyncFlow[Iterable[A], list[A]]: ...
@overload
def filter(predicate: Flow[A, Any]) -> Flow[Iterable[A], list[A]]: ...
def filter(predicate: Callable[..., Any]) -> Any:
    """Return a list of those items of an iterable for which `predicate(item)` is true, in order.

    An async predicate runs on all items concurrently.

    Raises:
        NotAFlow: `predicate` is not callable.
        FlowInputError: raised when the flow runs on an input that is not iterable.
    """
    return build(FilterBody(without_items(predicate, "filter")))


@dataclass(frozen=True, eq=False, repr=False)
class ReduceBody(WrappingBody):
    """Combines all items into one value, from left to right."""

    kind: ClassVar[str] = "reduce"
    locates: ClassVar[bool] = True
    outcome: ClassVar[int | None] = 0
    initial: Any

    def sync(self, wiring: Wiring[SyncCall]) -> SyncCall:
        label = wiring.label
        step = _each_sync(wiring, self.flow)

        def run(value: Any) -> Any:
            total = self.initial
            for at, item in enumerate(items_of(value, label)):
                total = step(at, (total, item))
            return total

        return run

    def asynchronous(self, wiring: Wiring[AsyncCall]) -> AsyncCall:
        label = wiring.label
        step = _each_async(wiring, self.flow)

        async def run(value: Any) -> Any:
            total = self.initial
            for at, item in enumerate(items_of(value, label)):
                total = await step(at, (total, item))
            return total

        return run


@overload
def reduce(
    f: Callable[[B, A], Coroutine[Any, Any, B]], initial: B
) -> AsyncFlow[Iterable[A], B]: ...
@overload
def reduce(f: Callable[[B, A], B], initial: B) -> SyncFlow[Iterable[A], B]: ...
@overload
def reduce(f: Flow[Any, B], initial: B) -> Flow[Iterable[Any], B]: ...
def reduce(f: Callable[..., Any], initial: Any) -> Any:
    """Combine the items of an iterable into one value: call `f(accumulator, item)` for every item
    in order, where each result is the next accumulator.

    Args:
        f: a flow or function of two parameters.
        initial: the first accumulator, and the result if there are no items. All runs share this
            object, so `f` should not change it in place.

    Raises:
        NotAFlow: `f` is not callable.
        FlowInputError: raised when the flow runs on an input that is not iterable.
    """
    return build(ReduceBody(to_flow(f), initial))


def _each_sync(wiring: Wiring[SyncCall], part: Flow[Any, Any]) -> Callable[[int, Any], Any]:
    """Return the callable of `part`, which adds the item's number to the path of a failure."""
    (call,) = wiring.calls
    label = wiring.label

    def each(at: int, item: Any) -> Any:
        raise_if_stopped()
        try:
            return call(item)
        except Exception as error:
            extend_path(error, f"{label}[{at}]/", part)
            raise

    return each


def _in_order(wiring: Wiring[AsyncCall], each: _EachAsync) -> _EachAsync:
    """Return `each` for the items of one call."""
    if not wiring.blocking:
        return each
    order = FailureOrder()
    return lambda at, item: order.run(at, True, each, at, item)


def _each_async(wiring: Wiring[AsyncCall], part: Flow[Any, Any]) -> _EachAsync:
    """Return the callable of `part`, which adds the item's number to the path of a failure."""
    (call,) = wiring.calls
    label = wiring.label

    async def each(at: int, item: Any) -> Any:
        raise_if_stopped()
        try:
            return await call(item)
        except Exception as error:
            extend_path(error, f"{label}[{at}]/", part)
            raise

    return each
