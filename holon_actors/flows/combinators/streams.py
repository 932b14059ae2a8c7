"""Makes a combinator around a generator cover its iteration.

An attempt lasts until the generator's first item. After that, the stream is never started again.
"""

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Generator, Iterable, Iterator
from contextlib import aclosing, closing
from contextvars import copy_context
from dataclasses import replace
from functools import partial, wraps
from inspect import GEN_CREATED, getgeneratorstate, isasyncgen, isgenerator
from types import AsyncGeneratorType, GeneratorType
from typing import Any, TypeVar, cast

from holon_actors.errors import ConfigError
from holon_actors.flows._body import AsyncCall, Body, SyncCall, Wiring, lift
from holon_actors.flows.decorator import to_flow
from holon_actors.flows.errors import FlowOutputError, add_note
from holon_actors.flows.flow import Flow
from holon_actors.flows.read_once import readers_of
from holon_actors.flows.running import earlier_attempts
from holon_actors.flows.shape import is_generator, outcome_chain

B = TypeVar("B", bound=type[Body])
_NOT_COVERED = "not handled: a plain function returns the stream; make that an async generator"


def covers_first_item(cls: B) -> B:
    """Make a body that recovers from errors also recover from those before the first item."""
    plain_sync, plain_async = cls.sync, cls.asynchronous

    @wraps(plain_async)
    def asynchronous(body: Body, wiring: Wiring[AsyncCall]) -> AsyncCall:
        calls = [
            partial(_started_async, call, blocks=at in wiring.blocking and _is_in_thread(part.flow))
            for at, (part, call) in enumerate(zip(body.parts, wiring.calls, strict=True))
        ]
        return plain_async(body, replace(wiring, calls=calls))

    @wraps(plain_sync)
    def sync(body: Body, wiring: Wiring[SyncCall]) -> SyncCall:
        (first, *others), label = wiring.calls, wiring.label

        def later(made: Any, value: Any) -> Any:
            pending = [made]
            calls = [lambda given: pending.pop() if pending else first(given), *others]
            awaited: Any = [partial(_started_async, lift(call)) for call in calls]
            whole = plain_async(body, cast("Any", replace(wiring, calls=awaited)))
            return _later_async(partial(whole, value), label)

        def start_first(value: Any) -> Any:
            # A sync attempt cannot wait for an item, so recovery goes on when the stream is read.
            if type(made := first(value)) is not AsyncGeneratorType:
                return _with_first(made)
            return later(made, value) if _can_go_on(body, value) else _noted(made)

        if body.kind == "result" or not is_generator(body.parts[0].flow):
            # Only the call shows whether there is a stream to return, so it starts at once.
            calls: list[SyncCall] = [start_first, *(partial(_started, call) for call in others)]
            return plain_sync(body, replace(wiring, calls=calls))

        def run(value: Any) -> Any:
            # The first generator is made now, and nothing of it runs until it is read.
            readers = readers_of(value, label, together=True)
            made, failure = None, None
            try:
                made = first(value if readers is None else readers.next())
            except Exception as error:  # noqa: BLE001  # raised by the first attempt
                failure = error
            pending = [made]

            def attempt(given: Any) -> Any:
                if pending and failure is not None:
                    pending.clear()
                    raise failure
                return pending.pop() if pending else first(given)

            calls, again = [attempt, *others], value if readers is None else readers.next()
            if isasyncgen(made):
                return later(made, again)
            started = replace(wiring, calls=[partial(_started, call) for call in calls])
            start = partial(plain_sync(body, started), again)
            return _later(start, label) if isgenerator(made) else start()

        return run

    cls.sync, cls.asynchronous = sync, asynchronous  # type: ignore[method-assign, assignment]
    cls.starts_generators = True
    return cls


def without_items(f: Callable[..., Any], combinator: str) -> Flow[Any, Any]:
    """Return the flow of a predicate or a side effect, whose items nothing would read."""
    made: Flow[Any, Any] = to_flow(f)
    if is_generator(made):
        reason = "is a generator, whose code would never run: make it a plain function"
        raise ConfigError(f"{combinator}: flow {made.label!r} {reason}")
    return made


def _can_go_on(body: Body, value: Any) -> bool:
    """Return whether a body has all its attempts and its whole input left after a call."""
    if body.kind == "result" or (body.kind == "retry" and earlier_attempts.get()):
        return False
    return body.kind == "on_error" or readers_of(value, "", is_complete=True) is None


def _noted(made: Any) -> Any:
    async def start() -> Any:
        try:
            return await _started_async(lift(lambda _: made), None)
        except Exception as error:
            add_note(error, _NOT_COVERED)
            raise

    return _later_async(start, "")


def _is_in_thread(flow: Any) -> bool:
    return any(each.settings.isolation == "thread" for each in outcome_chain(flow))


def _is_new(made: Any) -> bool:
    return type(made) is GeneratorType and getgeneratorstate(made) == GEN_CREATED


def started_in_thread(call: SyncCall, value: Any) -> Any:
    """Make a call, and run its generator up to the first item. The reader is in another thread, so
    the generator gets one of its own: it may hold a connection that cannot change threads.
    """
    made = call(value)
    return _with_first(_from_own_thread(made)) if _is_new(made) else made


def _from_own_thread(made: Any) -> Iterator[Any]:
    from concurrent.futures import ThreadPoolExecutor  # noqa: PLC0415

    run: Callable[..., Any] = copy_context().run
    with ThreadPoolExecutor(1, "holon-generator") as thread:
        try:
            while (item := thread.submit(run, next, made, made).result()) is not made:
                yield item
        finally:
            if made.gi_frame is not None:
                thread.submit(run, made.close).result()


def resumed(generator: Any, sent: Any) -> tuple[bool, Any]:
    """Return True and the next item of a generator, or False and what it returns."""
    try:
        return True, generator.send(sent)
    except StopIteration as end:
        return False, end.value


async def resumed_async(generator: Any, sent: Any) -> Any:
    """Return the next item of an async generator, or the generator itself at its end."""
    try:
        return await generator.asend(sent)
    except StopAsyncIteration:
        return generator


def _started(call: SyncCall, value: Any) -> Any:
    return _with_first(call(value))


def _with_first(made: Any) -> Any:
    if not _is_new(made):
        return made

    def items() -> Generator[Any, Any, Any]:
        with closing(made):
            has_item, item = resumed(made, None)
            yield None
            while has_item:
                has_item, item = resumed(made, (yield item))
            return item

    next(started := items())
    return started


async def _started_async(call: AsyncCall, value: Any, *, blocks: bool = False) -> Any:
    made = await call(value)
    if type(made) is not AsyncGeneratorType:
        return made if blocks else _with_first(made)  # see `started_in_thread`

    async def items() -> AsyncGenerator[Any, Any]:
        async with aclosing(made):
            item = await anext(made, made)
            yield None
            while item is not made:
                item = await resumed_async(made, (yield item))

    await anext(started := items())
    return started


def _later(start: Callable[[], Any], label: str) -> Generator[Any, Any, Any]:
    items: Any = _checked(start(), label)
    return (yield from items)


async def _later_async(start: Callable[[], Any], label: str) -> AsyncGenerator[Any, Any]:
    made = await start()
    if not isasyncgen(made):
        for item in _checked(made, label):
            yield item
        return
    async with aclosing(made):
        item = await anext(made, made)
        while item is not made:
            item = await resumed_async(made, (yield item))


def _checked(made: Any, label: str) -> Iterable[Any]:
    if isinstance(made, Iterable) and not isinstance(made, str | bytes | dict):
        return made
    raise FlowOutputError(label, f"a stream needs a generator or a list; got {made!r:.80}")
