"""Switches the timing of handlers, and the starting of traces, on and off.

A flag that the dispatcher checked in each turn would slow down systems that use neither. So the
dispatcher object changes its class instead, to a subclass that does the extra work.

The *dispatcher* runs the actors on the event loop, each for a *turn* in which it handles a batch of
messages. Traces are sampled: `tracer.left` counts down the messages until the next trace starts.
"""

from __future__ import annotations

import types
from collections.abc import Awaitable, Generator
from typing import TYPE_CHECKING, Any, TypeGuard

from holon_actors.actors.kernel.cells.flags import BATCH
from holon_actors.actors.kernel.cells.handling import NOT_BEGUN
from holon_actors.actors.kernel.dispatcher import Dispatcher, HandlerTimes, MeteredDispatcher
from holon_actors.actors.kernel.inspection.traced import TracedCell
from holon_actors.actors.kernel.mailbox import Envelope
from holon_actors.telemetry.tracer import Tracer

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell


# `_TracingDispatcher` calls this in every turn, where a look-up through `super()` would be a
# noticeable cost.
_run = Dispatcher._run


def _starts_traces(cell: Cell) -> TypeGuard[TracedCell]:
    return isinstance(cell, TracedCell) and cell.runs_on_loop


class _TracingDispatcher(Dispatcher):
    """A dispatcher that starts a trace whenever `tracer.left`, a count of messages, runs out."""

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

    def run_now(self, cell: Cell, envelope: Envelope, results: list[Any] | None = None) -> None:
        """Handle an ask of an idle actor now, without the shortcut, which skips `watched`. An ask
        in a trace is queued for a turn instead.
        """
        if not _starts_traces(cell) or not cell.run_traced(envelope, self.tracer):
            super().run_now(cell, envelope)

    @types.coroutine
    def watched[T](
        self, cell: Cell, awaitable: Awaitable[T], awaited: Any = NOT_BEGUN
    ) -> Generator[Any, Any, T]:
        """Await on behalf of `cell`, in a trace if one starts with the message."""
        if _starts_traces(cell):
            awaitable = cell.traced(awaitable, self.tracer)
        result: T = yield from super().watched(cell, awaitable, awaited)
        return result


class _MeteredTracingDispatcher(MeteredDispatcher, _TracingDispatcher):
    __slots__ = ()


# The class of dispatcher for each pair (is measuring, is tracing). The dispatcher of a simulation
# has none of these classes, and is left as it is.
_KINDS: dict[tuple[bool, bool], type[Dispatcher]] = {
    (False, False): Dispatcher,
    (True, False): MeteredDispatcher,
    (False, True): _TracingDispatcher,
    (True, True): _MeteredTracingDispatcher,
}


def _adapt(dispatcher: Dispatcher) -> None:
    """Give the dispatcher the class that matches its fields `times` and `tracer`."""
    if type(dispatcher) in _KINDS.values():
        is_measuring = dispatcher.times is not None
        is_tracing = dispatcher.tracer is not None
        # The class can be swapped because all of them have the same slots.
        dispatcher.__class__ = _KINDS[is_measuring, is_tracing]


def measure(dispatcher: Dispatcher) -> HandlerTimes:
    """Measure the handlers from now on. Returns what was measured since the first call."""
    if dispatcher.times is None:
        dispatcher.times = HandlerTimes()
        _adapt(dispatcher)
    return dispatcher.times


def use_tracer(dispatcher: Dispatcher, tracer: Tracer | None) -> None:
    """Have the dispatcher start traces with `tracer`. None switches that off."""
    dispatcher.tracer = tracer
    _adapt(dispatcher)
