"""Reads and sets OpenTelemetry's current span, so that its spans and Holon's form one trace.

Holon and OpenTelemetry each keep a current span, and neither sees the other's. Left alone, a flow
would not be a child of the request that submits it, and a query would not be a child of its flow.

The simple answer is to create Holon's spans with OpenTelemetry's tracer. But Holon must also trace
where that library is not installed, and it records its spans itself, so a second span for the same
work would be a duplicate. Instead, Holon *shows* its span: it makes a stand-in with the same ids
current, which libraries take as their parent. In the other direction, it copies the ids of the
application's span.

This module imports OpenTelemetry, so it is loaded only after the application has imported that.
"""

from typing import Any

from opentelemetry import baggage, context, trace
from opentelemetry.baggage.propagation import W3CBaggagePropagator

from holon_actors.telemetry.application_spans import ApplicationSpan
from holon_actors.trace_context import TraceContext, current_trace, valid_baggage

_BAGGAGE = W3CBaggagePropagator()


class _ShownSpan(trace.NonRecordingSpan):
    """Stands for a span of Holon's.

    A plain `NonRecordingSpan` would do as a parent, but it drops the attributes and events that a
    flow adds to its current span. So they go to `enclosing`, the application's nearest span, as
    they would if Holon recorded nothing.
    """

    def __init__(self, ids: trace.SpanContext, enclosing: trace.Span) -> None:
        super().__init__(ids)
        self._enclosing = enclosing

    def is_recording(self) -> bool:
        return self._enclosing.is_recording()

    def set_attribute(self, *args: Any, **kwargs: Any) -> None:
        self._enclosing.set_attribute(*args, **kwargs)

    def set_attributes(self, *args: Any, **kwargs: Any) -> None:
        self._enclosing.set_attributes(*args, **kwargs)

    def add_event(self, *args: Any, **kwargs: Any) -> None:
        self._enclosing.add_event(*args, **kwargs)

    def set_status(self, *args: Any, **kwargs: Any) -> None:
        self._enclosing.set_status(*args, **kwargs)

    def update_name(self, *args: Any, **kwargs: Any) -> None:
        self._enclosing.update_name(*args, **kwargs)

    def record_exception(self, *args: Any, **kwargs: Any) -> None:
        self._enclosing.record_exception(*args, **kwargs)


def has_tracer_provider() -> bool:
    """Return whether the application has set the global provider."""
    return not isinstance(trace.get_tracer_provider(), trace.ProxyTracerProvider)


def current_span(*, or_shown: bool) -> ApplicationSpan | None:
    """Return OpenTelemetry's current span, or None if it has none.

    A shown span is not the application's, so it normally counts as none. With `or_shown` it is
    returned if Holon is still in the same trace. That is for work which goes on in a job or another
    process, where the span has to be shown again.
    """
    span = trace.get_current_span()
    ids = span.get_span_context()
    if not ids.is_valid:
        return None
    trace_id = trace.format_trace_id(ids.trace_id)
    holon_span = current_trace.get()
    if holon_span is not None and holon_span.trace_id != trace_id:
        holon_span = None
    if type(span) is _ShownSpan and (holon_span is None or not or_shown):
        return None
    return ApplicationSpan(
        trace_id,
        trace.format_span_id(ids.span_id),
        ids.trace_flags.sampled,
        ids.trace_state.to_header(),
        _baggage_header("" if holon_span is None else holon_span.baggage),
    )


def _baggage_header(received: str) -> str:
    """Return the current baggage. The `received` header keeps its text if no entry has changed."""
    entries = baggage.get_all()
    if not entries or entries == baggage.get_all(_with_baggage(received, context.Context())):
        return received
    headers: dict[str, str] = {}
    _BAGGAGE.inject(headers)
    return valid_baggage(headers.get("baggage", ""))


def _with_baggage(header: str, base: context.Context) -> context.Context:
    return _BAGGAGE.extract({"baggage": header}, base) if header else base


def show(span: TraceContext | None) -> context.Context | None:
    """Make `span` current, so that the spans which libraries start become its children.

    With None, no span is current. A task inherits the span of the code that created it, which would
    otherwise become the parent of unrelated work.

    Returns the previous context for `restore`, or None if the context has not changed.
    """
    previous = context.get_current()
    enclosing = trace.get_current_span(previous)
    if span is None:
        if enclosing is trace.INVALID_SPAN:
            return None
        context.attach(trace.set_span_in_context(trace.INVALID_SPAN, previous))
        return previous

    ids = trace.SpanContext(
        int(span.trace_id, 16),
        int(span.span_id, 16),
        is_remote=False,
        trace_flags=trace.TraceFlags(int(span.sampled)),
        trace_state=trace.TraceState.from_header([span.state]) if span.state else None,
    )
    enclosing_ids = enclosing.get_span_context()
    if enclosing_ids.trace_id != ids.trace_id:
        enclosing = trace.INVALID_SPAN
    elif enclosing_ids.span_id == ids.span_id:
        return None
    shown = trace.set_span_in_context(_ShownSpan(ids, enclosing), previous)
    context.attach(_with_baggage(span.baggage, shown))
    return previous


def restore(previous: context.Context) -> None:
    """Make a context current again. `detach` would log an error in another thread or task."""
    context.attach(previous)
