"""Joins Holon's traces with those of an application that uses OpenTelemetry.

Each side has a current span. Holon reads OpenTelemetry's where work is handed over, as in a submit.
And before it runs the application's code, it *shows* its own span to OpenTelemetry, so that the
spans of libraries become its children. A span that Holon does not record is never shown, as its
children would have a missing parent. The span of the caller is shown in its place.

All this happens only if the application has imported OpenTelemetry. `otel_context` then does it.
"""

import sys
from contextvars import ContextVar
from functools import cache
from importlib import import_module
from typing import Any

from holon_actors.trace_context import TraceContext, current_trace

_API = "opentelemetry.trace"
# The fourth part of a stored `ApplicationSpan`. Earlier releases read only three.
_STORED_MARK = "otel/1"

# The id of the span within which a server or an actor system was started. Their tasks inherit that
# span, but their calls and messages do not belong to it.
startup_span_id: ContextVar[str] = ContextVar("holon_startup_span_id", default="")


class ApplicationSpan(TraceContext):
    """A span that has been OpenTelemetry's current one, and can thus be a parent there."""

    __slots__ = ()

    def _parts(self) -> list[str]:
        return [*super()._parts(), _STORED_MARK]


@cache
def _otel() -> Any:
    return import_module("holon_actors.telemetry.otel_context")


def has_tracer_provider() -> bool:
    """Return whether the application has set OpenTelemetry's global provider."""
    return _API in sys.modules and bool(_otel().has_tracer_provider())


def application_span(*, or_shown: bool = False) -> TraceContext | None:
    """Return the span that the application has started around the running code, if any. With
    `or_shown`, it may also be one that Holon has shown.
    """
    if _API not in sys.modules:
        return None
    span: TraceContext | None = _otel().current_span(or_shown=or_shown)
    return None if span is None or span.span_id == startup_span_id.get() else span


def application_span_id() -> str:
    """Return the value for `startup_span_id`, when something is started now."""
    span = application_span()
    return startup_span_id.get() if span is None else span.span_id


def innermost_span() -> TraceContext | None:
    """Return the parent for work that the running code starts, whichever side has made it."""
    if _API not in sys.modules:
        return current_trace.get()
    return application_span() or current_trace.get()


def span_of_request(sent: TraceContext | None) -> TraceContext | None:
    """Return the parent for a served call, given the one in its headers. A middleware of the
    application may have started a span below that.
    """
    around = application_span()
    if around is None or (sent is not None and sent.trace_id != around.trace_id):
        return sent
    if sent is not None and not around.baggage:
        around.baggage = sent.baggage
    return around


def stored_application_span(parts: list[str] | None) -> TraceContext | None:
    """Return a stored span if it was an `ApplicationSpan`."""
    return TraceContext._of_parts(parts) if parts and _STORED_MARK in parts[3:] else None


def show_span(span: TraceContext | None) -> object:
    """Make a span OpenTelemetry's current one, or with None leave it without one. Returns the
    argument for `restore_span`.
    """
    return _otel().show(span) if _API in sys.modules else None


def restore_span(previous: object) -> None:
    """Undo `show_span`."""
    if previous is not None:
        _otel().restore(previous)
