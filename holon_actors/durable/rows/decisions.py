"""Decides what becomes of an unowned job after a timer, a message or a cancellation."""

from __future__ import annotations

from collections.abc import Sequence

from holon_actors.durable.rows.job_rows import JobRows
from holon_actors.durable.rows.layouts import Record
from holon_actors.jobs import FINISHED

__all__ = ["wake"]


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

    A job that has started is stopped by an engine, which runs its cleanup. Pass `records` to stop
    it here instead, unless it has children to wait for.
    """
    head = job.head
    assert head.owner is None
    assert head.status not in FINISHED
    if head.status == "paused":
        if head.stopping or not cancel:
            return
        head.may_skip_cleanup = True
    is_late = head.deadline is not None and head.deadline <= now
    head.stopping = head.stopping or ("cancelled" if cancel else "timeout" if is_late else None)
    has_no_children = records is not None and not any(each.has_open_child for each in records)
    if head.stopping and (not head.has_started or has_no_children):
        job.finish_stopped(records or (), now, retention_s)
    elif (
        head.stopping
        or (head.wake_at is not None and head.wake_at <= now)
        or (has_message and (head.status == "waiting" or head.held_by is not None))
    ):
        job.enqueue(now)
