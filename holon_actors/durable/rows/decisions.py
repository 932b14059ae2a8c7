"""Decides what becomes of an unowned job after a timer, a message, a cancellation or `resume`."""

from __future__ import annotations

from collections.abc import Sequence

from holon_actors.durable.rows import keys
from holon_actors.durable.rows.job_rows import JobRows
from holon_actors.durable.rows.layouts import Head, Record
from holon_actors.errors import ConfigError
from holon_actors.jobs import FINISHED

__all__ = ["check_resume", "needs_force", "prepare_resume", "wake"]

_CLOCKS_DIFFER_S = 1.0  # the store's time, as two engines estimate it


def wake(
    job: JobRows,
    now: float,
    retention_s: float,
    *,
    cancel: bool,
    has_message: bool = False,
    records: Sequence[Record] | None = None,
) -> None:
    """Bring an unfinished job without an owner up to date.

    A job that has started is stopped by an engine, which runs its `finally` blocks. Pass `records`
    to stop it here instead.
    """
    head = job.head
    assert head.owner is None
    assert head.status not in FINISHED
    is_late = head.deadline is not None and head.deadline <= now and head.status != "paused"
    head.stopping = head.stopping or ("cancelled" if cancel else "timeout" if is_late else None)
    if head.stopping and (not head.has_started or records is not None):
        job.finish_stopped(records or (), now, retention_s)
    elif (
        head.stopping
        or (head.wake_at is not None and head.wake_at <= now)
        or (has_message and head.status == "waiting")
    ):
        job.enqueue(now)


def check_resume(head: Head, records: Sequence[Record], *, force: bool) -> None:
    """Raise `ConfigError` if a failed or paused job cannot be resumed, or only with `force`."""
    if head.status in ("done", "cancelled"):
        raise ConfigError(f"job {head.id!r} is {head.status}: only failed and paused jobs resume")
    cause = _cause(head, records)
    if force or cause is None:
        return
    advice = "resume it with force to run"
    if unknown := _unknown(cause, records):
        raise _only_with_force(
            f"job {head.id!r}: step {unknown[0].name!r} has idempotent=False and may have taken"
            f" effect; {advice} it again"
        )
    if children := _cancelled_children(head, cause, records):
        raise _only_with_force(
            f"job {head.id!r}: child {children[0].name!r} was cancelled, and may have run steps"
            f" with idempotent=False; {advice} it again from its start"
        )
    if later := [each.name for each in _later(cause, records) if each.has_effects]:
        raise _only_with_force(
            f"job {head.id!r}: step {later[0]!r} ran after the failure, and may have undone"
            f" earlier steps; {advice} the job anyway"
        )


def _only_with_force(message: str) -> ConfigError:
    error = ConfigError(message)
    vars(error)["needs_force"] = True
    return error


def needs_force(error: ConfigError) -> bool:
    """Return whether the `resume` that has raised an error would succeed with `force`."""
    return bool(vars(error).get("needs_force"))


def prepare_resume(job: JobRows, records: Sequence[Record], now: float, *, force: bool) -> None:
    """Put a failed or paused job into the queue, so that the step that stopped it runs again."""
    head = job.head
    cause = _cause(job.head, records)
    if cause is not None:
        for record in _later(cause, records):
            record.is_exempt = True
            job.save(record)
        for record in _unknown(cause, records):
            record.may_have_run = False
            job.save(record)
        _reset(job, cause)
    if head.timeout_s is not None and head.deadline is not None and head.deadline <= now:
        head.deadline = now + head.timeout_s
    head.is_forced = force
    head.stopping = None
    job.put(keys.outcome(head.id), None)
    job.put(keys.messages(head.id, head.nonce), None)
    if head.parent is not None:
        job.put(keys.messages(*head.parent) + head.nonce, None)
    job.enqueue(now)


def _cause(head: Head, records: Sequence[Record]) -> Record | None:
    return next((record for record in records if record.seq == head.step_seq), None)


def _later(cause: Record, records: Sequence[Record]) -> list[Record]:
    """Return what has started after the code received a failure."""
    return [each for each in records if cause.order is not None and each.seq > cause.order]


def _unknown(cause: Record, records: Sequence[Record]) -> list[Record]:
    """Return the steps that a resume would run for a second time, although they may not."""
    if cause.kind in ("timeout", "stop"):
        affected = [each for each in records if each.status == "cancelled"]
    else:
        affected = [cause]
    return [each for each in affected if each.at_most_once and each.may_have_run]


def _cancelled_children(head: Head, cause: Record, records: Sequence[Record]) -> list[Record]:
    """Return the children that a failure has cancelled, and that may not simply start again."""
    failed_at = (head.deadline if cause.kind == "stop" else cause.finished_at) or 0.0
    return [
        each
        for each in records
        if each.child and each.at_most_once and each.status == "cancelled"
        if (each.finished_at or 0.0) >= failed_at - _CLOCKS_DIFFER_S
    ]


def _reset(job: JobRows, record: Record) -> None:
    if record.kind in ("timeout", "stop"):
        job.discard(record)
    elif record.status != "done":
        record.status = "interrupted"
        record.error = ""
        record.crashes = 0
        record.order = record.finished_at = record.due = None
        record.is_exempt = record.is_inserted = False
        job.save_result(record, b"")
