"""The transitions of a job's `Head` before its first claim: its origin, its times and its input.

A submit makes these changes to a new job. With `if_queued="replace"`, it makes them to a job that
waits in the queue of its key. A job is *due* once its delay is over.
"""

from collections.abc import Sequence

from holon_actors.persistence.rows.job_rows import JobRows
from holon_actors.persistence.rows.job_spans import JobSpan
from holon_actors.persistence.rows.layouts import Head, JobRecord
from holon_actors.persistence.rows.record_changes import COUNTED_KINDS
from holon_actors.trace_context import TraceContext

# --- where a job comes from ---


def note_submitter(head: Head, caller: str | None, trace: TraceContext | None) -> None:
    """Give a new job its caller, and a span in the caller's trace."""
    head.caller = caller
    if trace is not None:
        head.span = [*JobSpan.below(trace, head.nonce)]


def make_child(head: Head, parent: Head) -> None:
    """Make a new job the child of another, with the priority, the key and the tags of that."""
    head.parent = [parent.id, parent.nonce]
    head.root = parent.tree
    head.priority = parent.priority
    head.key = parent.key
    head.tags = parent.tags
    if parent.key is not None:
        head.shared_places = parent.places_for_children


def continue_behind(fork: Head, original: Head, inherited: Sequence[JobRecord]) -> None:
    """Put a fork with records into the state of a resumed job, or of one in its cleanup."""
    if not inherited:
        return
    fork.started_at = original.started_at or original.created_at  # for `flows.now`
    fork.stopping = next((record.name for record in inherited if record.kind == "stop"), None)
    fork.has_started = True
    fork.starts_again = fork.stopping is None
    done = (record for record in inherited if record.status == "done")
    fork.steps_done = sum(record.kind in COUNTED_KINDS for record in done)


# --- when it is due ---


def schedule(head: Head, now: float, delay_s: float, timeout_s: float | None) -> None:
    """Set the times of a new job. Its timeout counts from the end of its delay."""
    head.created_at = now
    head.timeout_s = timeout_s
    head.deadline = None if timeout_s is None else now + delay_s + timeout_s
    head.wake_at = now + delay_s if delay_s else None
    head.ready_at = None if delay_s else now
    if head.key is not None:
        head.due_at = now + delay_s


# --- replacing a queued job ---


def replace_submit(queued: JobRows, new: Head, input_row: bytes) -> None:
    """Give a queued job the input and the options of a new submit."""
    head = queued.head
    head.digests = new.digests
    head.priority = new.priority
    head.version = new.version
    head.any_version = new.any_version
    head.span = new.span
    head.tags = new.tags
    queued.set_input(input_row)


def reschedule(queued: JobRows, now: float, start: float, timeout_s: float | None) -> None:
    """Let a queued job start at another time. If it was due and stays so, it keeps its position."""
    head = queued.head
    was_due = head.due_at or now
    head.timeout_s = timeout_s
    head.deadline = None if timeout_s is None else start + timeout_s
    queued.reset(now, is_postponed=start > now)
    if start > now:
        head.ready_at = None
        head.wake_at = head.due_at = start
    elif head.ready_at is None and head.held_by is None:
        head.wake_at = None
        head.ready_at = head.due_at = min(was_due, now)
