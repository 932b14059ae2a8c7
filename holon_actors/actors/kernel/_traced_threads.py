"""Traces of the messages to actors on threads. The rest is as in `_traced`."""

from __future__ import annotations

from typing import Any

from holon_actors.actors.kernel._threads import ThreadCell, _ThreadWork
from holon_actors.actors.kernel._traced import TracedCell, record_message
from holon_actors.actors.kernel.envelopes import is_traced, opened
from holon_actors.telemetry.tracer import Tracer, current_tracer
from holon_actors.trace_context import TraceContext, current_trace

__all__ = ["TracedThreadCell"]


class TracedThreadCell(TracedCell, ThreadCell):
    """The cell of an actor on a thread whose messages may belong to a trace. It has no fields."""

    __slots__ = ()

    runs_on_loop = False

    def _handle(self, item: Any, running: _ThreadWork) -> tuple[Any, Any] | None:
        """Handle a message in the thread. Of a handler that waits, the span ends where the event
        loop takes over.
        """
        tracer = self.system._tracer
        envelope = opened(item)
        above = item[3] if is_traced(item) else None
        own = None if tracer is None else _own_span(tracer, above)
        if tracer is None or own is None:
            return super()._handle(envelope, running)
        began = tracer.clock()
        tokens = current_trace.set(own), current_tracer.set(tracer)
        try:
            outcome = super()._handle(envelope, running)
        finally:
            current_trace.reset(tokens[0])
            current_tracer.reset(tokens[1])
        error = outcome[1] if outcome and isinstance(outcome[1], BaseException) else None
        parent_id = "" if above is None else above.span_id
        record_message(self, type(envelope[0]), tracer, own, parent_id, began, error)
        return outcome


def _own_span(tracer: Tracer, above: TraceContext | None) -> TraceContext | None:
    """Return the span of a message, or None if it is not recorded."""
    if above is not None:
        return above.child(tracer.rng) if tracer.admits(above) else None
    tracer.left -= 1
    return tracer.begin() if tracer.left < 0 else None
