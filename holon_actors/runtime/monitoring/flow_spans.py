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
from holon_actors.runtime.trace import GlobalSpans, Trace, join_distributed
from holon_actors.telemetry.application_spans import (
    innermost_span,
    show_span,
)
from holon_actors.telemetry.tracer import SpanKind, Tracer, current_tracer, error_line
from holon_actors.trace_context import TraceContext, current_trace

if TYPE_CHECKING:
    from holon_actors.actors import ActorSystem
    from holon_actors.runtime.engine import Engine


# `Execution.add_done_callback` would count the calling flow as waiting, and free its slot.
_add_done_callback = Future.add_done_callback

# Set by a server that exports traces. An engine may have work, such as jobs that it takes over,
# before the server has started.
system_recorder: ContextVar[Callable[[ActorSystem], None] | None] = ContextVar(
    "holon_system_recorder", default=None
)


def offer_for_tracing(system: ActorSystem) -> None:
    """Have the system of a starting engine recorded, if it belongs to a server with traces."""
    record = system_recorder.get()
    if record is not None:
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
    parent = context.run(innermost_span)
    if parent is None:
        # Start a new trace. The tracer decides whether it is *sampled*, that is, recorded.
        parent = tracer.draw()
        if parent.sampled:  # an unsampled context is passed on as it is, and needs a valid id
            parent.span_id = ""  # the flow's outermost span is the root of the trace
    context.run(current_trace.set, parent)
    if not parent.sampled:
        context.run(show_span, parent)
        return
    context.run(current_tracer.set, tracer)
    trace = execution.trace = Trace(execution.flow.meta.name)
    global_spans = join_distributed(trace, parent, tracer.rng.getrandbits(64))

    def end(ended: Future[Any]) -> None:
        _record_nodes(execution, trace, global_spans, tracer)

    _add_done_callback(execution, end)


def _record_nodes(
    execution: Execution[Any], trace: Trace, global_spans: GlobalSpans, tracer: Tracer
) -> None:
    """Pass the spans of an execution that has ended to the tracer."""
    parent = global_spans.above
    spans = trace.spans
    if trace._open:  # These spans are recorded too, because they may have children.
        now_s = tracer.clock() - execution.submitted
        error = error_text_of(execution) or "unfinished"
        spans = trace._list_with_open_spans(now_s, error)
    if not spans:  # the flow never started, or its process was lost
        _record_whole(execution, global_spans.context_of(0), parent.span_id, "node", tracer)
        return
    for span in spans:
        started = execution.submitted + span.start
        if span.parent is None:
            parent_id = parent.span_id
        else:
            parent_id = global_spans.context_of(span.parent).span_id
        tracer.record(
            global_spans.context_of(span.id),
            parent_id,
            span.name,
            "node",
            started,
            span.error,
            {"flow": trace.flow, "path": span.path, "attempt": span.attempt},
            ended=started + span.duration,
        )


def follow_call(
    execution: Execution[Any], span: TraceContext, parent_id: str, tracer: Tracer
) -> None:
    """Record `span`, which stands for an incoming call, once the call's execution has ended."""

    def end(ended: Future[Any]) -> None:
        _record_whole(execution, span, parent_id, "served", tracer)

    _add_done_callback(execution, end)


def _record_whole(
    execution: Execution[Any], span: TraceContext, parent_id: str, kind: SpanKind, tracer: Tracer
) -> None:
    """Record one span that covers the whole execution."""
    error = error_text_of(execution)
    name = execution.flow.meta.name
    attributes = {"engine": execution.host.name}
    tracer.record(span, parent_id, name, kind, execution.submitted, error, attributes)


def error_text_of(execution: Execution[Any]) -> str | None:
    """Return the error for the span of a finished execution, or None."""
    if execution.cancelled():
        return "cancelled"
    error = execution.exception()
    return None if error is None else error_line(error)
