"""Random compositions of all combinators, with one fault each, and a plain model of their result.

Alternatives, such as the branches of a `race`, compute the same value. So a run gives the model's
value, or the error of its fault if nothing around that recovers. Each piece of work takes a second.
"""

from __future__ import annotations

import asyncio
import gc
import random
from collections import Counter
from collections.abc import Callable
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass, field
from typing import Any

from holon_actors import Engine, flow, flows, needs, resource
from tests.support.profiling import without_collections
from tests.support.virtual_time import run_virtual

NEVER_S = 1e6
LIMIT_S = 500  # of a function that hangs
ITEMS = 3

# What a node takes and returns: a number and a number, items and a number, or a number and items.
SYNC_KINDS = {
    "reader": "retry fallback on_error result timeout when tap validate parallel race maybe",
    "source": "retry fallback timeout",
}
SYNC_KINDS["number"] = SYNC_KINDS["reader"] + " pipe pipe repeat loop split memoize stream stream"
ASYNC_KINDS = {
    "number": "shield batch debounce throttle rate_limit child",
    "reader": "shield throttle",
    "source": "",
}


class FaultError(Exception):
    """The failure that a run injects."""


@dataclass
class Node:
    """A flow, and what the model says that it computes."""

    flow: Any
    model: Callable[[Any], Any]


@dataclass(frozen=True)
class Place:
    """What is around a function."""

    is_recovered: bool = False
    starts_again: bool = False  # as a generator, before its first item
    is_shielded: bool = False
    is_concurrent: bool = False  # several calls of it may run at a time
    has_async_items: bool = False

    def but(self, **changes: bool) -> Place:
        return Place(**vars(self) | changes)


@dataclass
class Run:
    """The fault of a run, and what its functions have seen. It is the clock of sync flows."""

    fault: str
    target: int  # the number of the function that fails or hangs
    after_items: int
    stop_s: float  # when the run is cancelled, or times out
    is_sync: bool
    sync_s: float = 0.0
    struck: Place | None = None
    late: list[str] = field(default_factory=list)
    logged: list[str] = field(default_factory=list)  # by the event loop
    open: Counter[str] = field(default_factory=Counter)

    def monotonic(self) -> float:
        return self.sync_s

    def sleep(self, seconds: float) -> None:
        self.sync_s += seconds

    def random(self) -> float:
        return 0.5

    @property
    def is_stopped(self) -> bool:
        now_s = self.sync_s if self.is_sync else asyncio.get_running_loop().time()
        return self.fault in ("cancel", "timeout") and now_s > self.stop_s

    def start(self, name: str, place: Place) -> None:
        if self.is_stopped and not place.is_shielded:
            self.late.append(name)

    def seconds_of(self, number: int, place: Place, item: int | None = None) -> float:
        """Return the time of a piece of work, or raise the fault."""
        is_due = number == self.target and item in (None, self.after_items)
        if self.struck or not is_due or self.fault not in ("fail", "hang"):
            return 1
        self.struck = place.but(is_recovered=True) if item == 0 and place.starts_again else place
        if self.fault == "fail":
            raise FaultError
        return 2 * LIMIT_S

    @contextmanager
    def holding(self, name: str, fails_to_roll_back: bool):
        self.open[name] += 1
        try:
            yield lambda: self.open[name] > 0
        except (Exception, asyncio.CancelledError) as error:
            if fails_to_roll_back:
                raise FaultError from error
            raise
        finally:
            self.open[name] -= 1


def total(items) -> int:
    """A sum that depends on the order and the number of the items."""
    return sum((at + 1) * (item + 1) for at, item in enumerate(items)) % 1009


def items_from(number: int) -> list[int]:
    return [number + at for at in range(ITEMS)]


def unwrap(outcome):
    return outcome.value if isinstance(outcome, flows.Ok) else raise_again(outcome.error)


def raise_again(error):
    raise error


class Builder:
    """Draws the nodes of one composition."""

    def __init__(self, rng: random.Random, run: Run) -> None:
        self.rng, self.run, self.count = rng, run, 0

    def node(self, role: str, depth: int, place: Place, kind: str | None = None) -> Node:
        kinds = SYNC_KINDS[role].split() + ([] if self.run.is_sync else ASYNC_KINDS[role].split())
        if role == "reader" and not place.has_async_items:
            kinds += ["map", "filter", "reduce"] * 2
        if place.is_concurrent and "debounce" in kinds:
            kinds.remove("debounce")  # it would give all items the result of the last one
        if depth <= 0 or self.rng.random() < 0.1:
            factor = self.rng.randrange(2, 9)
            models = {"number": lambda x: (x * factor + 1) % 1009, "reader": total}
            return self.function(role, models.get(role, items_from), place)
        kind = kind or self.rng.choice(kinds)

        def part(role=role, **changes):
            return self.node(role, depth - 1, place.but(**changes))

        recovers = {"starts_again" if role == "source" else "is_recovered": True}
        if kind in ("retry", "fallback", "race"):
            first = part(**recovers)
            if kind == "retry":
                return Node(flows.retry(first.flow, 2, delay=0), first.model)
            other = self.function(role, first.model, place.but(**recovers)).flow
            made = flows.race([first.flow, other]) if kind == "race" else None
            return Node(made or flows.fallback(first.flow, other), first.model)
        return self.wrapped(kind, part, place) or self.combined(kind, role, part, place)

    def wrapped(self, kind: str, part: Callable[..., Node], place: Place) -> Node | None:
        """Return a node that computes what its part does, if it is of such a kind."""

        def handler(error):
            self.run.start("a handler", place)
            raise error

        wrap = {
            "on_error": lambda f: flow(f, on_error=handler),
            "result": lambda f: flows.result(f) | flow(unwrap, on_error=handler),
            "timeout": lambda f: flows.timeout(f, NEVER_S),
            "maybe": flows.maybe,
            "memoize": flows.memoize,
            "shield": flows.shield,
            "child": flows.child,
            "batch": lambda f: flows.batch(flows.map(f), 2, 1),
            "debounce": lambda f: flows.debounce(f, 1),
            "throttle": lambda f: flows.throttle(f, 1),
            "rate_limit": lambda f: flows.rate_limit(f, "1/s"),
        }.get(kind)
        if wrap is None:
            return None
        inner = part(is_shielded=place.is_shielded or kind == "shield")
        return Node(wrap(inner.flow), inner.model)

    def combined(self, kind: str, role: str, part: Callable[..., Node], place: Place) -> Node:
        if kind == "stream":
            is_async = not self.run.is_sync and self.rng.random() < 0.5
            a, b = (part(each, has_async_items=is_async) for each in ("source", "reader"))
            return Node(a.flow | b.flow, lambda x: b.model(a.model(x)))
        if kind in ("map", "filter", "reduce"):
            return self.over_items(kind, part("number", is_concurrent=True))
        a = part()
        if kind == "repeat":
            return Node(flows.repeat(a.flow, 2), lambda x: a.model(a.model(x)))
        if kind == "loop":
            body = a.flow | (lambda x: -x - 1)
            return Node(flows.loop(body, lambda x: x >= 0) | abs, lambda x: a.model(x) + 1)
        b = part()
        both = lambda x: total([a.model(x), b.model(x)])  # noqa: E731
        holds = a.flow | (lambda x: x >= 0)
        return {
            "pipe": lambda: Node(a.flow | b.flow, lambda x: b.model(a.model(x))),
            "tap": lambda: Node(flows.tap(a.flow) | b.flow, b.model),
            "validate": lambda: Node(flows.validate(holds, "negative") | b.flow, b.model),
            "when": lambda: Node(flows.when(holds, b.flow), b.model),
            "parallel": lambda: Node(flows.parallel([a.flow, b.flow]) | total, both),
            "split": lambda: Node(
                flows.split(lambda x: [x, x], [a.flow, b.flow])
                | flows.merge(lambda x, y: total([x, y])),
                both,
            ),
        }[kind]()

    def over_items(self, kind: str, each: Node) -> Node:
        if kind == "map":
            made = flows.map(each.flow, self.rng.choice([None, 1, 2]))
            return Node(made | total, lambda items: total(map(each.model, items)))
        if kind == "filter":
            made = flows.filter(each.flow | (lambda x: x % 2))
            return Node(made | total, lambda items: total(x for x in items if each.model(x) % 2))

        def reduced(items):
            value = 0
            for item in items:
                value = each.model(value + item)
            return value

        return Node(flows.reduce(flow(lambda x, y: x + y) | each.flow, 0), reduced)

    def function(self, role: str, model: Callable[[Any], Any], place: Place) -> Node:
        number, self.count = self.count, self.count + 1
        is_async = not self.run.is_sync and self.rng.random() < 0.7
        if role == "source" or (role == "reader" and place.has_async_items):
            is_async = place.has_async_items
        held = self.resource(f"resource {number}", is_async)
        make = generator if role == "source" else function
        made = flow(make(self.run, number, place, model, held)[is_async], name=f"f{number}")
        is_hanging = self.run.fault == "hang" and number == self.run.target
        return Node(flows.timeout(made, LIMIT_S) if is_hanging else made, model)

    def resource(self, name: str, may_be_async: bool):
        run, fails = self.run, self.rng.random() < 0.5

        def plain():
            with run.holding(name, fails) as is_open:
                yield is_open

        async def slow():
            with run.holding(name, fails) as is_open:
                run.open[f"the cleanup of {name}"] += 1
                try:
                    yield is_open
                finally:
                    await asyncio.sleep(1)
                    run.open[f"the cleanup of {name}"] -= 1

        return resource(slow if may_be_async and self.rng.random() < 0.5 else plain, scope="call")


def function(run: Run, number: int, place: Place, model, held):
    """Return a sync and an async function. They read their input before they fail."""

    def plain(value, *, is_open=needs(held)):
        run.start(f"function {number}", place)
        value = value if isinstance(value, int) else list(value)
        run.sleep(run.seconds_of(number, place))
        if run.is_sync and run.is_stopped and number % 2:
            raise FaultError
        return model(value)

    async def awaited(value, *, is_open=needs(held)):
        run.start(f"function {number}", place)
        if hasattr(value, "__anext__"):
            value = [item async for item in value]
        value = value if isinstance(value, int) else list(value)
        await asyncio.sleep(run.seconds_of(number, place))
        return model(value)

    return plain, awaited


def generator(run: Run, number: int, place: Place, model, held):
    """Return a sync and an async generator function."""

    def plain(value, *, is_open=needs(held)):
        for at, item in enumerate(model(value)):
            run.sleep(run.seconds_of(number, place, at))
            assert is_open(), "a resource has closed before its generator"
            yield item

    async def awaited(value, *, is_open=needs(held)):
        for at, item in enumerate(model(value)):
            await asyncio.sleep(run.seconds_of(number, place, at))
            assert is_open(), "a resource has closed before its generator"
            yield item

    return plain, awaited


async def outcome_of(made, value, run: Run, on_engine: bool) -> Any:
    """Return the result or the error of a call, when all that it has started is over."""

    async def call():
        result = made(value)
        return await result if made.is_async else result

    loop = asyncio.get_running_loop()
    loop.set_exception_handler(lambda _, context: run.logged.append(context["message"]))
    async with AsyncExitStack() as stack:
        stack.enter_context(flows.using_clock(run))
        if on_engine:
            engine = await stack.enter_async_context(Engine())
            running = engine.submit(made, value, isolation="loop" if made.is_async else "inline")
        else:
            running = asyncio.create_task(call())
        if run.fault == "cancel":
            loop.call_at(run.stop_s, running.cancel)
        (outcome,) = await asyncio.gather(running, return_exceptions=True)
        await asyncio.sleep(4 * LIMIT_S)
    return outcome


# An automatic collection would close generators and report tasks at a random moment.
@without_collections()
def check(seed: int) -> None:
    """Run the composition of a seed, and compare it with the model."""
    rng = random.Random(seed)
    is_sync = rng.random() < 0.3
    fault = rng.choice(["fail", "fail", "hang", "timeout"] + ["cancel"] * 2 * (not is_sync))
    stop_s = rng.randrange(rng.choice([2, 6])) + 0.5
    run = Run(fault, rng.choice([0, 0, 0, 1, 2, 3]), rng.randrange(2), stop_s, is_sync)
    role, kind = rng.choice([("number", None), ("number", "stream"), ("reader", None)])
    root = Builder(rng, run).node(role, rng.randrange(1, 5), Place(), kind)
    made = root.flow if is_sync else flows.sleep(0) | root.flow
    made = flows.timeout(made, stop_s) if fault == "timeout" else made
    value, expected = 7, root.model(7 if role == "number" else items_from(7))
    if role == "reader":
        value = (item for item in items_from(7))
    outcome = run_virtual(outcome_of(made, value, run, on_engine=rng.random() < 0.3))

    where = f"seed {seed}, {fault} in {made!r}"
    assert not run.late, f"{run.late} started after the stop: {where}"
    assert not +run.open, f"{[*+run.open]} did not finish: {where}"
    gc.collect(0)  # reports the tasks of this run whose errors were not retrieved
    assert not run.logged, f"{run.logged}: {where}"
    if isinstance(outcome, flows.FlowInputError) and "only once" in str(outcome):
        assert not is_sync, f"only a cancelled reader loses a short input: {where}"
    elif isinstance(outcome, BaseException):
        errors = FaultError, flows.FlowTimeout, asyncio.CancelledError
        assert isinstance(outcome, errors), f"unexpected {outcome!r}: {where}"
        may_fail = fault in ("cancel", "timeout") or (run.struck and not run.struck.is_recovered)
        assert may_fail, f"{outcome!r} was not recovered from: {where}"
        is_cancelled = isinstance(outcome, asyncio.CancelledError)
        assert fault == "cancel" or not is_cancelled, f"nothing has cancelled it: {where}"
    else:
        assert outcome == expected, f"wrong result {outcome}, not {expected}: {where}"
        assert not run.struck or run.struck.is_recovered, f"the fault was lost: {where}"
