"""The reports about jobs that callers get, such as `DurableJobDetails`, and how they are made from
the stored rows.

A job's own row is its *head*, and its *records* are the rows of its steps, waits and children. Each
attempt of a `retry` has a record of its own.
"""

import sys
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from types import ModuleType
from typing import Any

from holon_actors.flows import Flow
from holon_actors.jobs import FINISHED, JobInfo
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import Event, Head, JobRecord, keys
from holon_actors.persistence.submits.new_jobs import is_own_tag
from holon_actors.storage.store import Range, Row
from holon_actors.util.wire_names import wire_named

# The kinds of records that are listed as steps.
STEP_KINDS = ("step", "sleep", "event", "child")
_UNREAD_EVENTS_SHOWN = 100


@wire_named("holon_actors.durable.reports.StepInfo")
@dataclass(frozen=True, slots=True)
class StepInfo:
    """A step, a wait or a child of a job. Times are Unix timestamps in seconds."""

    name: str
    kind: str  # "step", "sleep", "event" or "child"
    status: str  # "running", "waiting", "interrupted", "done", "failed" or "cancelled"
    attempts: int  # by `retry`, after crashes and after `resume`
    started_at: float
    finished_at: float | None = None
    error: str = ""  # of the last attempt, such as "ValueError: no such card"
    due_at: float | None = None  # when a sleep ends, a wait times out, or a retry follows
    child: str | None = None  # the id of a child job


@wire_named("holon_actors.durable.reports.InvalidEvent")
@dataclass(frozen=True, slots=True)
class InvalidEvent:
    """An event that was rejected, because it is not valid for the type that the job waits for."""

    name: str
    value: Any  # as plain data
    error: str
    sent_at: float


@wire_named("holon_actors.durable.reports.UnreadEvent")
@dataclass(frozen=True, slots=True)
class UnreadEvent:
    """An event that was sent to a job, and that the job has not received."""

    name: str
    value: Any  # as plain data
    sent_at: float


@wire_named("holon_actors.durable.reports.DurableJobDetails")
@dataclass(frozen=True, slots=True)
class DurableJobDetails:
    """What `DurableEngine.describe` returns: a job's status, input and steps.

    - `info`: the job's summary, with its `status`.
    - `reason`: why the job is paused, as in `JobPaused`, or why no engine starts it.
    - `step`: the step at which the job has paused or failed.
    - `unread_events`: up to 100 events that the job has not received.
    - `progress`: the last value of `flows.set_progress`.
    - `engine`: the id of the engine that has the job.
    - `parent`, `paused_child` and `forked_from`: the ids of related jobs.
    - `submitted_by`: the stored actor or entity that has submitted it, such as "Order/17".
    """

    info: JobInfo
    steps: list[StepInfo]
    reason: str | None = None  # why it is paused, as in `JobPaused`, or why no engine claims it
    step: str | None = None  # at which it has paused or failed
    traceback: str = ""
    invalid_events: Sequence[InvalidEvent] = ()
    version: str | None = None
    engine: str | None = None  # the id of its owner
    parent: str | None = None  # the id of the job that has started it
    caller: str | None = None
    paused_child: str | None = None  # the id of a descendant, for the reason "child-paused"
    unread_events: Sequence[UnreadEvent] = ()  # at most 100
    progress: Any = None  # the last value of `flows.set_progress`
    input: Any = field(default=None, repr=False)  # with your classes, if this process has them
    forked_from: str | None = None  # the id of the original, if `fork` has made the job
    submitted_by: str | None = None


@lru_cache(maxsize=1_024)
def allow_imported(name: str, _modules: int) -> None:
    """Allow the classes of the flows with this name that the process has imported. The number of
    modules is part of the cache key, so that a later import is found.
    """
    for module in list(sys.modules.values()):
        # `vars` would make a lazy module load itself.
        if type(module) is ModuleType:
            for value in list(vars(module).values()):
                if issubclass(type(value), Flow) and value.meta.name == name:
                    values.allow_flow(value)


def info_of(head: Head) -> JobInfo:
    """Return the summary of a job. `done` counts its steps."""
    is_finished = head.status in FINISHED
    return JobInfo(
        id=head.id,
        flow=head.flow,
        status=head.status,
        done=head.steps_done,
        total=head.steps_done if head.status == "done" else None,
        priority=head.priority,
        durable=True,
        accepted_at=head.created_at,
        finished_at=head.stopped_at if is_finished else None,
        retries=head.retries,
        error=head.full_error,
        key=head.key,
        tags=tuple(tag for tag in head.tags or () if not is_own_tag(tag)),
        last_error="" if head.retry is None else head.retry.error,
        retry_at=None if head.retry is None else head.retry.due_at,
    )


def unread_events_range(head: Head) -> Range:
    """Return the range of the rows for `unread_events_of`."""
    return keys.under(keys.events(head.id, head.nonce), _UNREAD_EVENTS_SHOWN)


def unread_events_of(rows: Sequence[Row]) -> list[UnreadEvent]:
    """Return the events in a job's inbox, in the order in which they were sent."""
    events = sorted((Event.of(row.value) for row in rows), key=lambda event: event.sent_at)
    return [
        UnreadEvent(event.name, values.load_plain(event.value, audience="operator"), event.sent_at)
        for event in events
    ]


def step_id(record: JobRecord) -> str:
    """Return an id that all attempts of one step share. That is its key, or its number for a timer
    of asyncio, which has no key.
    """
    return record.key or str(record.seq)


def steps_of(records: Sequence[JobRecord]) -> list[StepInfo]:
    """Return the steps of a job in the order of their start. The attempts of a retry are one."""
    steps: dict[str, StepInfo] = {}
    failed: dict[tuple[int, str], str] = {}  # the key of the last failed step in each scope
    for record in records:
        position = record.loop, record.scope
        if record.kind == "backoff" and record.status == "waiting" and position in failed:
            steps[failed[position]] = replace(steps[failed[position]], due_at=record.due)
        if record.kind not in STEP_KINDS:
            continue
        earlier = steps.get(step_id(record))
        attempts = record.attempts + record.dropped_attempts
        if earlier is not None:
            attempts += earlier.attempts
        steps[step_id(record)] = StepInfo(
            name=record.name,
            kind=record.kind,
            status=record.status,
            attempts=attempts,
            started_at=(earlier or record).started_at,
            finished_at=record.finished_at,
            error=record.error,
            due_at=record.due,
            child=record.child,
        )
        if record.status == "failed":
            failed[position] = step_id(record)
    return list(steps.values())
