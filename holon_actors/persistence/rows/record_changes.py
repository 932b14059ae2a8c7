"""The transitions of a `JobRecord`, which holds one call of a job's code.

    start_attempt -> succeed or fail -> receive     the usual course
                  -> interrupt -> start_attempt     after a crash or a shutdown
                  -> undo_start                     if the function was never called

A cancellation is `JobRows.cancel_unfinished`. A *replay* runs the code again, and answers its calls
from the records. It need not repeat the call of an *exempt* record.

These functions only change the record in memory. The caller passes it to `JobRows.save`, unless it
has been deleted meanwhile.
"""

from collections.abc import Iterable, Sequence

from holon_actors.persistence.rows.layouts import Event, Head, JobRecord
from holon_actors.storage.store import Row

COUNTED_KINDS = ("step", "event", "child")  # The results of these count for `Head.steps_done`.

_UNSETTLED = ("running", "interrupted")
_EVENT_SUFFIX_BYTES = 16  # The end of an event's key has its time and a unique number.


# --- attempts ---


def start_attempt(
    record: JobRecord,
    status: str,
    *,
    at_most_once: bool,
    is_withdrawn: bool = False,
    is_exempt: bool = False,
    is_cleanup: bool = False,
) -> None:
    """Start an attempt, as "running" or "waiting". The code no longer waits for a call that
    `is_withdrawn`, but later calls do.
    """
    record.status = status
    record.at_most_once = at_most_once
    record.attempts += 1
    record.finished_at = None
    record.is_stopping = is_withdrawn
    record.is_exempt = is_withdrawn or is_exempt
    record.is_cleanup = is_cleanup


def allow_to_run(step: JobRecord, *, has_receipt: bool = False) -> None:
    """Prepare for the call of a step's function. Once this is stored, a crash leaves the step's
    outcome unknown, unless a receipt shows it.
    """
    step.may_have_run = True
    step.has_receipt = has_receipt


def undo_start(step: JobRecord, before: JobRecord) -> None:
    """Take back an attempt whose function was not called. A cancellation meanwhile stands."""
    step.attempts = before.attempts
    step.rerun_at = before.rerun_at
    step.may_have_run = before.may_have_run
    if step.status != "cancelled":
        step.status = before.status


def interrupt(step: JobRecord, *, is_crash: bool) -> None:
    """Note that a running step has no outcome, and has to run again."""
    step.status = "interrupted"
    if is_crash:
        step.crashes += 1


def count_dropped_attempts(counter: JobRecord, dropped: JobRecord) -> None:
    """Let a record count the attempts of another one, which a `retry` deletes."""
    counter.dropped_attempts += dropped.attempts + dropped.dropped_attempts


# --- results ---


def succeed(head: Head, record: JobRecord, data: bytes, now: float) -> None:
    """Give a call its result, and count that for its job."""
    _finish(record, data, now)
    record.status = "done"
    record.error = ""
    record.may_have_run = False
    if record.kind in COUNTED_KINDS:
        head.steps_done += 1


def fail(record: JobRecord, data: bytes, error_text: str, now: float) -> None:
    """Give a call its error. `data` is the serialized error."""
    _finish(record, data, now)
    record.status = "failed"
    record.error = error_text


def _finish(record: JobRecord, data: bytes, now: float) -> None:
    record.is_stopping = False
    record.finished_at = now
    record.data = data


def receive(record: JobRecord, order: int, *, is_inserted: bool = False) -> None:
    """Note that the code receives the result now, so that every replay has to make this call."""
    record.order = order
    record.is_inserted = is_inserted
    record.is_exempt = False
    record.protects_cleanup = True


def exempt(record: JobRecord) -> bool:
    """Let a replay leave out a call. Returns False if the record needs no write for that."""
    if record.is_exempt:
        return False
    record.is_exempt = True
    return True


# --- results in memory ---


def load(value: bytes) -> JobRecord:
    """Return the record in a row, with its result unless that is large."""
    record = JobRecord.of(value)
    record.data = record.inline
    return record


def load_large_results(records: Sequence[JobRecord], rows: Sequence[Row | None]) -> None:
    """Give each record the result in its row. If a row is missing, the record gets none."""
    for record, row in zip(records, rows, strict=True):
        if row is not None:
            record.data = row.value


def take_result(record: JobRecord) -> bytes:
    """Return the result of a record, which no longer keeps it in memory."""
    data = record.data
    record.data = b""
    return data


# --- steps that do not finish as usual ---


def await_cancelled_step(step: JobRecord) -> None:
    """Make later calls wait for the outcome of a step that is cancelled, if it is still to come."""
    if step.status in _UNSETTLED:
        step.is_stopping = True


def make_inline(step: JobRecord, marker: bytes, received: Iterable[JobRecord]) -> None:
    """Turn a step into code of the job itself. `marker` tells a replay so, which then has to make
    those calls of the step whose results it has `received`.
    """
    step.digest = marker + step.digest
    step.status = "cancelled"
    step.is_exempt = True
    for inner in received:
        inner.is_exempt = False


# --- children ---


def attach_child(parent: Head, record: JobRecord, child_id: str) -> None:
    """Let a record stand for a child job. From then on, deleting the parent looks for children."""
    record.child = child_id
    parent.has_children = True


def confirm_child(record: JobRecord) -> bool:
    """Note that the child job is in the store. Returns False if the record stays as it is."""
    if record.status not in _UNSETTLED:
        return False
    record.status = "waiting"
    return True


def await_cancelled_child(record: JobRecord) -> bool:
    """Make later calls wait for the outcome of a child that is cancelled now. Returns False if the
    child has finished, or was cancelled before.
    """
    if record.is_stopping or not record.has_open_child:
        return False
    record.is_stopping = True
    return True


# --- waits and loops ---


def end_backoff(backoff: JobRecord, now: float) -> None:
    """Make a backoff due now, unless it was due earlier."""
    backoff.due = min(backoff.due or now, now)


def take_event(wait: JobRecord, event: Event, key: bytes) -> None:
    """Keep what is needed to put an event back into the inbox, where it had this key."""
    wait.event_name = event.name
    wait.event_row = [event.sent_at, key[-_EVENT_SUFFIX_BYTES:]]


def return_event(wait: JobRecord, value: bytes) -> tuple[Event, bytes]:
    """Undo `take_event`. Returns the event, and the end of its key."""
    assert wait.event_row is not None
    sent_at, suffix = wait.event_row
    wait.event_row = None
    return Event(wait.event_name, value, sent_at), suffix


def continue_loop(loop: JobRecord, name: str) -> None:
    """Let the record of a loop stand for a further call, whose result the code has not received."""
    loop.name = name
    loop.order = None
