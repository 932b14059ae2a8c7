"""Switches measuring and traces on and off: a dispatcher changes its class.

So the plain dispatcher pays nothing for either.
"""

from __future__ import annotations

import types
from collections.abc import Awaitable, Generator
from typing import TYPE_CHECKING, Any, TypeGuard, TypeVar

from holon_actors.actors.kernel.cells.flags import BATCH
from holon_actors.actors.kernel.dispatcher import Dispatcher, HandlerTimes, MeteredDispatcher
from holon_actors.actors.kernel.inspection.traced import TracedCell
from holon_actors.actors.kernel.mailbox import Envelope
from holon_actors.telemetry.tracer import Tracer

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell


T = TypeVar("T")

# Called for each turn, where the look-up by super() would take a good part of the time.
_run = Dispatcher._run


def _starts_traces(cell: Cell) -> TypeGuard[TracedCell]:
    return isinstance(cell, TracedCell) and cell.runs_on_loop


class _TracingDispatcher(Dispatcher):
    """A dispatcher that lets traces start with some of the messages."""

    __slots__ = ()

    tracer: Tracer

    def _run(self, cell: Cell) -> int:
        tracer = self.tracer
        if tracer.left <= 0 and _starts_traces(cell):
            started = cell.start_traces(tracer)
            if started == BATCH:
                cell.after_batch()
                return started
            return started + _run(self, cell)
        handled = _run(self, cell)
        tracer.left -= handled
        return handled

    def run_now(self, cell: Cell, envelope: Envelope) -> None:
        """Handle one message of an idle actor now. If it belongs to a trace, it takes a turn."""
        if not _starts_traces(cell) or not cell.run_traced(envelope, self.tracer):
            super().run_now(cell, envelope)

    @types.coroutine
    def watched(self, cell: Cell, awaitable: Awaitable[T]) -> Generator[Any, Any, T]:
        """Await on behalf of `cell`, in a trace if one starts with the message."""
        if _starts_traces(cell):
            awaitable = cell.traced(awaitable, self.tracer)
        result: T = yield from super().watched(cell, awaitable)
        return result


class _MeteredTracingDispatcher(MeteredDispatcher, _TracingDispatcher):
    __slots__ = ()


# By whether handlers are measured, and whether traces are wanted. The dispatcher of a simulation is
# none of these, and stays as it is.
_KINDS: dict[tuple[bool, bool], type[Dispatcher]] = {
    (False, False): Dispatcher,
    (True, False): MeteredDispatcher,
    (False, True): _TracingDispatcher,
    (True, True): _MeteredTracingDispatcher,
}


def _adapt(dispatcher: Dispatcher) -> None:
    if type(dispatcher) in _KINDS.values():
        wanted = dispatcher.times is not None, dispatcher.tracer is not None
        dispatcher.__class__ = _KINDS[wanted]  # they have no fields


def measure(dispatcher: Dispatcher) -> HandlerTimes:
    """Measure the handlers from now on. Returns what was measured since the first call."""
    if dispatcher.times is None:
        dispatcher.times = HandlerTimes()
        _adapt(dispatcher)
    return dispatcher.times


def use_tracer(dispatcher: Dispatcher, tracer: Tracer | None) -> None:
    """Let traces start, or with None no more."""
    dispatcher.tracer = tracer
    _adapt(dispatcher)
