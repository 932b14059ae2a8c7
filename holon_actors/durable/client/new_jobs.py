"""Makes the rows of a new job, after checking what it was submitted with."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from hashlib import blake2b
from typing import Any

from holon_transports import CodecError

from holon_actors.durable.client.drivers import open_driver
from holon_actors.durable.client.submit_options import SubmitOptions
from holon_actors.durable.codec import encode_input, value_digest, values
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.replay import compiled
from holon_actors.durable.rows import (
    Head,
    JobInput,
    JobRows,
    JobSpan,
    Record,
    child_nonce,
    expiry_of,
    keys,
    pack,
)
from holon_actors.flows import Flow, current_context
from holon_actors.flows.running import current_caller
from holon_actors.serving.catalog import Catalog, module_of
from holon_actors.serving.errors import KeyReused
from holon_actors.storage.store import Range, Write
from holon_actors.trace_context import current_trace
from holon_actors.typed_values.setting_checks import require

__all__ = [
    "NewJob",
    "cancelled_child",
    "check_can_be_job",
    "child_job",
    "flow_and_name",
    "new_job",
]

_RANK_KEPT_S = 5.0  # after its due time


class NewJob(JobRows):
    """A job that is not stored yet."""

    def __init__(self, head: Head, given: JobInput, rank: int | None = None) -> None:
        super().__init__(head)
        self.given = given
        self.rank = rank  # among the jobs of its queue with the same datetime as their delay
        # Commits the write that stores the job, or gives its input to the job with another `Head`.
        self.writer: Callable[[Head, Write], Awaitable[bool]] | None = None
        self.further_rows: Sequence[tuple[bytes, bytes]] = ()  # of a fork
        self.set_input(given.packed())

    def attempt(self) -> NewJob:
        """Return a copy, for one attempt to store the job."""
        job = NewJob(replace(self.head), self.given, self.rank)
        job._rows.update(self.further_rows)
        return job

    def commit(self, connection: StoreConnection, head: Head, write: Write) -> Awaitable[bool]:
        """Commit a write for this submit. `head` is the job that the submit then returns."""
        return connection.write(write) if self.writer is None else self.writer(head, write)

    def schedule(self, now: float, *, delay_s: float = 0.0, timeout_s: float | None = None) -> None:
        """Set the job's times. Its timeout counts from the end of its delay."""
        head = self.head
        head.created_at = now
        head.timeout_s = timeout_s
        head.deadline = None if timeout_s is None else now + delay_s + timeout_s
        head.wake_at = now + delay_s if delay_s else None
        head.ready_at = None if delay_s else now
        if head.key is not None:
            head.due_at = now + delay_s

    def schedule_as(self, options: SubmitOptions, now: float, connection: StoreConnection) -> None:
        """Set the job's times for a submit. A duration is never too short, even if clocks drift."""
        delay_s = self.ranked_delay(options, now, self)
        if options.delay_s and self.head.key is None:  # with a key, `now` is no estimate
            delay_s = max(connection.due_in(delay_s) - now, delay_s)
        self.schedule(now, delay_s=delay_s, timeout_s=options.timeout_s)

    def ranked_delay(self, options: SubmitOptions, now: float, rows: JobRows) -> float:
        """Return the delay of this submit, and record its rank in `rows`. A backlog orders equal
        times by id, so each rank adds two microseconds.
        """
        if options.start_at is None or self.rank is None:
            return options.delay_from(now)
        delay_s = max(options.start_at + self.rank * 2e-6 - now, 0.0)
        if delay_s:
            prefix = self.last_rank_at(options.start_at).start
            rows.put(prefix + keys.number(self.rank) + self.head.nonce, pack(self.rank))
        return delay_s

    def last_rank_at(self, due: float) -> Range:
        """Return the range of the last rank in the job's queue for a due time. A rank is stored as
        the expiry of a row that does not exist, so engines of any release delete it.
        """
        queue = blake2b(pack(self.head.queue), digest_size=8).digest()
        prefix, _ = expiry_of(keys.RANKS + queue, due + _RANK_KEPT_S)
        return Range(prefix, keys.after(prefix), 1, reverse=True)

    def set_parent(self, parent: Head) -> None:
        """Make it a child job."""
        self.head.parent = [parent.id, parent.nonce]
        self.head.root = parent.tree
        self.head.priority = parent.priority
        self.head.key = parent.key
        self.head.tags = parent.tags
        if parent.key is not None:
            self.head.shared_places = parent.places_for_children

    def is_same_as(self, other: Head) -> bool:
        """Return whether a stored job has the same flow, key and input."""
        head = self.head
        has_same_input = not set(other.digests).isdisjoint(head.digests)
        if not has_same_input and len(other.digests) == 1 and not head.any_version:
            # A job by name has only the digest of its input without classes.
            with suppress(CodecError):
                has_same_input = other.digests == [
                    value_digest(values.load_plain(self.given.value))
                ]
        return has_same_input and (other.flow, other.key) == (head.flow, head.key)

    def check_same_as(self, other: Head) -> None:
        """Raise `KeyReused` unless a job with this one's id is the same."""
        if not self.is_same_as(other):
            error = KeyReused(other.id)
            error.args = (f"the job id {other.id!r} is used for another flow, key or input",)
            raise error


def new_job(
    job_id: str,
    nonce: bytes,
    target: Any,
    data: Any,
    *,
    name: str | None = None,
    is_valid: bool = False,
) -> NewJob:
    """Return a job for a flow, a function, or the name of a flow. It has the context, the trace and
    the caller of the running code. `name` replaces that of the flow, and `is_valid` means that
    `data` has been validated. Call `schedule` before it is written.

    Raises `FlowInputError`, `CodecError`, `NameNeeded` and `ConfigError`.
    """
    flow, name = flow_and_name(target, name)
    if (driver := open_driver()) is not None:
        driver.note_input(nonce, data)
    encoded = encode_input(flow, data, is_valid=is_valid)
    head = Head(
        id=job_id,
        nonce=nonce,
        flow=name,
        version=None if flow is None else flow.meta.version,
        any_version=flow is None,
        digests=encoded.digests,
        created_at=0.0,
    )
    return _of_this_call(head, encoded.data, None if flow is None else module_of(flow))


def flow_and_name(target: Any, name: str | None) -> tuple[Flow[Any, Any] | None, str]:
    """Return the flow of a job, or None if it is given by name, and its name in the store."""
    is_name = isinstance(target, str) and bool(target)
    require("submit(flow)", target, is_name or callable(target), "a flow or the name of one")
    if is_name:
        return None, target
    flow = target if isinstance(target, Flow) else Catalog().add(name, target).flow
    if name is None:
        name = flow.meta.name
        if name in (flow.body.kind, "<lambda>"):
            Catalog([flow])  # raises `NameNeeded`
    check_can_be_job(flow)
    return flow, name


def _of_this_call(head: Head, value: bytes, module: str | None) -> NewJob:
    context = current_context()
    trace = current_trace.get()
    head.caller = current_caller.get()
    given = JobInput(
        value,
        values.dump(dict(context), any_class=True) if context else None,
        None if trace is None else trace._parts(),
        module,
    )
    if trace is not None:
        head.span = [*JobSpan.below(trace, head.nonce)]
    return NewJob(head, given)


def child_job(parent: Head, job_id: str, flow: Flow[Any, Any], value: Any, now: float) -> NewJob:
    """Return a child job. Raises `CodecError`."""
    job = new_job(job_id, child_nonce(parent, job_id), flow, value, is_valid=True)
    job.set_parent(parent)
    job.schedule(now)
    return job


def cancelled_child(parent: Head, record: Record, now: float, retention_s: float) -> NewJob:
    """Return the child job of a record, for one that was cancelled before it was stored."""
    assert record.child is not None
    head = Head(
        id=record.child,
        nonce=child_nonce(parent, record.child),
        flow=record.name,
        version=None,
        any_version=True,
        digests=[record.digest],
        created_at=now,
        stopping="cancelled",
    )
    job = NewJob(head, JobInput(values.dump(None)))
    job.set_parent(parent)
    job.finish_stopped((), now, retention_s)
    return job


def check_can_be_job(flow: Flow[Any, Any]) -> None:
    """Raise `ConfigError` for a flow that cannot run as a job, such as a generator."""
    compiled(flow)
