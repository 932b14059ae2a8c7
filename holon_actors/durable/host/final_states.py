"""Writes the state in which a job's code has left it: finished, cancelled or paused."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING, Any

from holon_transports.errors import CodecError

from holon_actors.durable.codec import dump_error, error_text, load_error, values
from holon_actors.durable.host.journal import Journal
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.replay import Finished, Pause, pause_for
from holon_actors.durable.rows import CLOCKS_DIFFER_S, Event, Head, Outcome, Record, keys
from holon_actors.runtime.trace import Span

if TYPE_CHECKING:
    from holon_actors.runtime.engine import Engine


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


def finish_job(
    journal: Journal, services: JobServices, finished: Finished, job_input: Any
) -> Outcome | None:
    """Finish a job whose steps and children have finished. It pauses instead, and has no outcome,
    if its result cannot be stored.
    """
    rows = journal.rows
    head = rows.head
    now = services.connection.now()
    records = list(journal.replay.records.values())
    error = finished.error
    causes = finished.causes.failed
    if finished.was_cancelled:
        stops = [record for record in records if record.kind == "stop"]
        head.stopping = head.stopping or stops[0].name
        children = [each for stop in stops for each in _failed_children(records, stop)]
        if isinstance(error, Exception):
            causes = causes + children
        elif children:
            error = load_error(children[0].data)
            causes = children
        else:
            outcome = rows.finish_stopped(records, now, services.retention_s)
            _name_causes(head, stops + causes + finished.causes.replaced)
            return outcome
    try:
        data = values.dump(finished.result) if error is None else dump_error(error)
    except CodecError as unstorable:
        pause_job(journal, pause_for(unstorable, "its result", None), now)
        return None
    if error is not None:  # that of a step has reached the job's code without its frames
        journal.raised.setdefault(error_text(data), error)
    outcome = rows.finish(
        "done" if error is None else "failed",
        data,
        now,
        services.retention_s,
        in_cleanup=finished.has_failed_cleanup or finished.was_cancelled,
    )
    _name_causes(head, [] if error is None else causes)
    head.replaced_seqs = [record.seq for record in finished.causes.replaced] or None
    count_job(services.steps.engine, head, records, error, now, job_input)
    return outcome


def pause_job(journal: Journal, pause: Pause, now: float) -> None:
    """Pause a job whose steps have finished."""
    journal.note_interruptions(list(journal.replay.records.values()))
    journal.rows.pause(pause.reason, pause.detail, now)
    _name_causes(journal.head, [] if pause.record is None else [pause.record])
    journal.head.step = pause.step


async def report_unread_events(services: JobServices, head: Head) -> None:
    """Warn if a job has finished without an event that was sent to it."""
    first = keys.under(keys.events(head.id, head.nonce), 1)
    snapshot = await services.connection.read([first])
    for row in snapshot.rows[0]:
        services.report.unread_event(head, Event.of(row.value))


def _failed_children(records: Sequence[Record], stop: Record) -> list[Record]:
    """Return the children whose cleanup has failed since the job was cancelled."""
    return [
        each
        for each in records
        if each.failed_in_cleanup and each.order is None
        if (each.finished_at or 0.0) >= stop.started_at - CLOCKS_DIFFER_S
    ]


def _name_causes(head: Head, causes: Sequence[Record]) -> None:
    if causes:
        first = causes[0]
        head.step_seq = first.seq
        head.step = None if first.kind == "stop" else first.name
        head.failed_seqs = [record.seq for record in causes] if len(causes) > 1 else None
