"""Starts and records the spans of jobs. `rows/job_span.py` has the rules."""

from __future__ import annotations

from collections.abc import Callable

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import Head, JobInput, JobSpan
from holon_actors.telemetry.tracer import Tracer
from holon_actors.trace_context import TraceContext

__all__ = ["JobSpans"]


class JobSpans:
    """The spans of the jobs of one engine. `tracer` returns None while no traces are recorded."""

    def __init__(self, connection: StoreConnection, tracer: Callable[[], Tracer | None]) -> None:
        self.tracer = tracer
        self._connection = connection

    def open(self, head: Head, given: JobInput) -> None:
        """Give a job the span that its code runs in. The job's next write stores it."""
        if head.span is not None:
            head.span = [*JobSpan.of(head.span).opened(self._connection.now())]
        elif given.trace and (parent := TraceContext._of_parts(given.trace)) is not None:
            head.span = [*JobSpan.below(parent, head.nonce)]
        elif (tracer := self.tracer()) is not None:
            head.span = [*JobSpan.root(head.nonce, sampled=tracer.draw().sampled)]

    def record(self, head: Head) -> None:
        """Record the span of a job whose end or pause has been committed."""
        assert head.span is not None
        assert head.stopped_at is not None
        span = JobSpan.of(head.span)
        tracer = self.tracer()
        if tracer is None or not span.sampled:
            return
        offset_s = tracer.clock() - self._connection.now()  # from the store's clock to the tracer's
        started_at = head.created_at if span.started_at is None else span.started_at
        attributes = {"flow": head.flow, "job_id": head.id, "status": head.status}
        if head.key is not None:
            attributes["key"] = head.key
        error = head.error if head.pause_reason is None else f"{head.pause_reason}: {head.error}"
        tracer.record(
            span.context(),
            span.parent_id,
            head.flow,
            "job",
            started_at + offset_s,
            error,
            attributes,
            ended=max(head.stopped_at, started_at) + offset_s,
        )
