"""`shield`: a flow that a cancellation does not interrupt.

The flow runs in a task of its own, without the stops of its caller. Unlike with `asyncio.shield`, a
cancelled caller waits for that task to end, and raises the cancellation only then.

A *stop* is a reason, such as a timeout, why no further part may start (see `calling.stopping`).
"""

# A coroutine function also matches the overload for plain ones; mypy takes the first that matches.
# mypy: disable-error-code="overload-overlap"

from __future__ import annotations

from collections.abc import AsyncGenerator, Callable, Coroutine
from contextlib import aclosing
from dataclasses import dataclass
from types import AsyncGeneratorType
from typing import TYPE_CHECKING, Any, ClassVar, overload

from holon_actors.flows.calling.body import AsyncCall, Wiring
from holon_actors.flows.calling.stopping import chain, stops
from holon_actors.flows.combinators.group import HoldingExits, original_of
from holon_actors.flows.combinators.streams import Streams, resumed_async
from holon_actors.flows.combinators.types import A, B
from holon_actors.flows.combinators.waiting import AroundBody, called_as_its_part
from holon_actors.flows.decorator import to_flow
from holon_actors.flows.flow import AsyncFlow, AsyncFunction, Flow, P, SyncFunction

if TYPE_CHECKING:
    from asyncio import Task


@dataclass(frozen=True, eq=False, repr=False)
class ShieldBody(AroundBody):
    """Runs a flow to its end, and passes a cancellation on only then."""

    kind: ClassVar[str] = "shield"

    def asynchronous(self, wiring: Wiring[AsyncCall]) -> AsyncCall:
        import asyncio  # noqa: PLC0415

        (call,) = wiring.calls
        streams = Streams(self.flow)

        async def protected(value: Any) -> Any:
            stops.set(())
            return await call(value)

        async def run(value: Any) -> Any:
            result = await _result_of(asyncio.create_task(HoldingExits(protected(value))))
            return result if result is value else streams.changed(result, _shielded)

        return run


async def _result_of(work: Task[Any]) -> Any:
    """Wait for the end of a task, and raise a cancellation only then."""
    import asyncio  # noqa: PLC0415

    cancellation = None
    while not work.done():
        try:
            await asyncio.wait([work])
        except asyncio.CancelledError as error:
            cancellation = error
    failure = None if work.cancelled() else work.exception()
    if failure is not None:
        failure = original_of(failure)
        if cancellation is not None:
            chain(failure, cancellation)
        raise failure
    if cancellation is not None:
        raise cancellation
    return work.result()


def _shielded(result: Any) -> Any:
    return _uninterrupted(result) if type(result) is AsyncGeneratorType else result


async def _uninterrupted(generator: AsyncGenerator[Any, Any]) -> AsyncGenerator[Any, Any]:
    """Yield the items of a generator, which runs in a task of its own."""
    import asyncio  # noqa: PLC0415

    # A request is a value to send to the generator and a future for its next item. None ends the
    # task.
    requests: asyncio.Queue[tuple[Any, asyncio.Future[Any]] | None] = asyncio.Queue()

    async def produce() -> None:
        stops.set(())
        async with aclosing(generator):
            while request := await requests.get():
                sent, reply = request
                reply.set_result(await resumed_async(generator, sent))

    work = asyncio.create_task(HoldingExits(produce()))
    sent = None
    try:
        while True:
            item = work.get_loop().create_future()
            requests.put_nowait((sent, item))
            await asyncio.wait([item, work], return_when=asyncio.FIRST_COMPLETED)
            if not item.done() or item.result() is generator:
                return  # The generator has failed or ended. `_result_of` raises its error.
            sent = yield item.result()
    finally:
        requests.put_nowait(None)
        await _result_of(work)


@overload
def shield(f: AsyncFunction[P, A, B]) -> AsyncFunction[P, A, B]: ...
@overload
def shield(f: SyncFunction[P, A, B]) -> AsyncFunction[P, A, B]: ...
@overload
def shield(f: Flow[A, B]) -> AsyncFlow[A, B]: ...
@overload
def shield(f: Callable[P, Coroutine[Any, Any, B]]) -> AsyncFunction[P, Any, B]: ...
@overload
def shield(f: Callable[P, B]) -> AsyncFunction[P, Any, B]: ...
def shield(f: Callable[..., Any]) -> Any:
    """Run `f` to its end, even if the caller is cancelled or times out meanwhile. A `timeout`
    within `f` still applies. The flow is always async, and has the parameters of `f`:
    `await flows.shield(take_back)(order, refund=True)`. A generator finishes its current item.

    In a job, all of `f` is cleanup, including its sleeps, events and child jobs, and the
    cancellation is raised by the next call that is not. Without a store, it is raised when `f` has
    returned.

    With process isolation, a cancellation does not end the process of `f`, unless another stage
    shares that process, or the whole composition has that isolation.

    Raises:
        NotAFlow: `f` is not callable.
    """
    return called_as_its_part(ShieldBody(to_flow(f)))
