"""The spans of flows in traces that cross actors and hosts.

An execution that belongs to such a trace is recorded like one that was submitted with
`trace=True`. When it has ended, its spans go to the tracer of the actor system.
"""

from __future__ import annotations

from asyncio import Future
from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from holon_actors.runtime.execution import Execution
from holon_actors.runtime.trace import Trace
from holon_actors.telemetry.tracer import SpanKind, Tracer, current_tracer, error_line
from holon_actors.trace_context import TraceContext, current_trace

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.runtime.engine import Engine


# That of `Execution` is for flows that wait for others.
_add_done_callback = Future.add_done_callback

# Set by a server that exports traces. An engine may have work, such as jobs that it takes over,
# before the server has started.
system_recorder: ContextVar[Callable[[ActorSystem], None] | None] = ContextVar(
    "holon_system_recorder", default=None
)


def offer_for_tracing(system: ActorSystem) -> None:
    """Have the system of a starting engine recorded, if it belongs to a server with traces."""
    if (record := system_recorder.get()) is not None:
        record(system)


def tracer_of(engine: Engine) -> Tracer | None:
    """Return the tracer of an engine's system, or None if it is not traced."""
    system: ActorSystem | None = getattr(engine, "system", None)  # none before the start
    return None if system is None else system._tracer


def trace_execution(execution: Execution[Any], tracer: Tracer) -> None:
    """Record the nodes of a new execution, if it belongs to a trace that is recorded or starts
    one.
    """
    context = execution.context
    above = context.get(current_trace)
    if above is None:
        above = tracer.draw()
        if above.sampled:  # else it is passed on as it is, and must be valid
            above.span_id = ""  # no span is above those of the flow
        context.run(current_trace.set, above)
    if not above.sampled:
        return
    context.run(current_tracer.set, tracer)
    trace = execution.trace = Trace(execution.flow.meta.name)
    trace._start_global(above, tracer.rng.getrandbits(64))

    def end(ended: Future[Any]) -> None:
        _record_nodes(execution, trace, above, tracer)

    _add_done_callback(execution, end)


def _record_nodes(
    execution: Execution[Any], trace: Trace, above: TraceContext, tracer: Tracer
) -> None:
    spans = trace.spans
    if trace._open:
        now_s = tracer.clock() - execution.submitted
        spans = (*trace._with_unfinished(now_s, _error_of(execution) or "unfinished"),)
    if not spans:  # it never started, or its process was lost
        _record_whole(execution, trace._context_of(0), above.span_id, "node", tracer)
        return
    for span in spans:
        started = execution.submitted + span.start
        tracer.record(
            trace._context_of(span.id),
            above.span_id if span.parent is None else trace._context_of(span.parent).span_id,
            span.name,
            "node",
            started,
            span.error,
            {"flow": trace.flow, "path": span.path, "attempt": span.attempt},
            ended=started + span.duration,
        )


def follow_call(
    execution: Execution[Any], own: TraceContext, parent_id: str, tracer: Tracer
) -> None:
    """Record the span `own` of a call that came in, when its execution has ended."""

    def end(ended: Future[Any]) -> None:
        _record_whole(execution, own, parent_id, "served", tracer)

    _add_done_callback(execution, end)


def _record_whole(
    execution: Execution[Any], own: TraceContext, parent_id: str, kind: SpanKind, tracer: Tracer
) -> None:
    error = _error_of(execution)
    name, started = execution.flow.meta.name, execution.submitted
    tracer.record(own, parent_id, name, kind, started, error, {"engine": execution.host.name})


def _error_of(execution: Execution[Any]) -> str | None:
    if execution.cancelled():
        return "cancelled"
    error = execution.exception()
    return None if error is None else error_line(error)
