"""Counts a finished job as a call of its flow, with its steps and waits as the trace."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import TYPE_CHECKING, Any

from holon_actors.durable.rows import Head, Record
from holon_actors.runtime.trace import Span

if TYPE_CHECKING:
    from holon_actors.runtime.engine import Engine

__all__ = ["count_job"]


def count_job(
    engine: Engine,
    head: Head,
    records: Iterable[Record],
    error: BaseException | None,
    now: float,
    value: Any,
) -> None:
    """Add a job to the engine's `CallLog`. `now` is on the store's clock."""
    spans = _spans(head, records, now)
    engine._calls.add(head.flow, now - head.created_at, value, error, spans, head.id)


def _spans(head: Head, records: Iterable[Record], now: float) -> Iterator[Span]:
    for record in sorted(records, key=lambda record: record.seq):
        yield Span(
            id=record.seq,
            parent=None,
            path=record.kind,
            name=record.name if record.kind == "step" else f"{record.kind} {record.name}".strip(),
            start=record.started_at - head.created_at,
            duration=(record.finished_at or now) - record.started_at,
            status="failed" if record.status == "failed" else "succeeded",
            error=record.error or None,
            attempt=max(1, record.attempts),
        )
