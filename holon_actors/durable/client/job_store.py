"""Creates, reads, cancels and resumes the jobs of a store, on one event loop."""

from __future__ import annotations

from collections.abc import Awaitable, Container, Sequence
from contextvars import Context
from dataclasses import replace
from heapq import merge
from itertools import islice
from typing import Protocol, TypeVar

from holon_actors.durable.client.job_trees import find_job, resume_tree, terminate_tree
from holon_actors.durable.client.keyed_jobs import KeyedSubmits, why_held
from holon_actors.durable.client.new_jobs import NewJob
from holon_actors.durable.client.outcomes import Outcomes, not_found
from holon_actors.durable.client.paused_children import with_paused_children
from holon_actors.durable.client.records import read_records, records_to_stop
from holon_actors.durable.client.reports import (
    DurableJobDetails,
    InvalidEvent,
    info_of,
    steps_of,
    unread_events_of,
    unread_events_range,
)
from holon_actors.durable.client.unreadable import Unreadable
from holon_actors.durable.codec import error_traceback, values
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import (
    Event,
    Head,
    JobRows,
    Outcome,
    Peers,
    decisions,
    expiry_of,
    keys,
    marker_for,
    pack,
    request_to,
    schedule_key,
    schedule_of,
    unpack,
)
from holon_actors.jobs import FINISHED, STATUSES, JobInfo
from holon_actors.serving.errors import KeyReused
from holon_actors.storage.store import ABSENT, Range, Row, Store, Write

__all__ = ["JobStore"]

T = TypeVar("T")

_INVALID_EVENTS_SHOWN = 100
_EVENT_MARK_S = 3600.0  # for which a repeated write of an event without a key is recognized


class LocalRunner(Protocol):
    """A job runner on the caller's event loop, so that new jobs need not wait for a poll."""

    @property
    def runs(self) -> Container[str]:
        """The ids of the jobs in its memory."""

    async def create(self, job: NewJob) -> bool:
        """Store a job, and start it if it need not wait. Returns False if its id is taken."""

    def poll_soon(self) -> None:
        """Trigger a poll now."""

    def without_slot(self, wait: Awaitable[T]) -> Awaitable[T]:
        """Free the slot of the calling step during a wait, if the caller is one of its steps."""


class JobStore:
    """The jobs of a store. `runner` is the job runner on this event loop, if there is one.

    No method has a time limit of its own: see `StoreConnection.time_limit`.
    """

    def __init__(self, store: Store, retention_s: float, context: Context | None = None) -> None:
        self.connection = StoreConnection(store, context)
        self.outcomes = Outcomes(self.connection, context)
        self._keyed = KeyedSubmits(self.connection)
        self.runner: LocalRunner | None = None
        self._retention_s = retention_s
        self._unreadable = Unreadable()
        self.outcomes.is_local = lambda job_id: (
            self.runner is not None and job_id in self.runner.runs
        )

    async def find(self, job_id: str) -> JobRows:
        """Return a job. Raises `JobNotFound`."""
        return await find_job(self.connection, job_id)

    async def peers(self) -> Peers:
        """Return the running engines."""
        snapshot = await self.connection.read([keys.under(keys.LEASES)])
        return Peers.of(snapshot.rows[0], snapshot.now)

    def _poll_soon(self) -> None:
        if self.runner is not None:
            self.runner.poll_soon()

    # --- creating ---

    async def create(self, job: NewJob, delay_s: float, timeout_s: float | None) -> Head:
        """Store a job, unless the same one is stored. Returns the stored job's row, or raises
        `KeyReused`.
        """
        connection = self.connection
        head = job.head
        name = schedule_of(head.id)
        wanted = [keys.head(head.id)] + ([] if name is None else [schedule_key(name)])
        row: Row | None = None
        schedule: list[Row | None] = []
        if self.runner is None or name is not None:
            row, *schedule = await connection.get(wanted)  # also reads the store's time
        while row is None:
            attempt = job.attempt()
            if head.key is None:
                now = connection.ordered(connection.in_seconds(0))
            else:
                now = await self._keyed.next_time(head)
            wait_s = delay_s and max(connection.due_in(delay_s) - now, delay_s)
            attempt.schedule(now, delay_s=wait_s, timeout_s=timeout_s)
            if schedule and schedule[0] is not None:
                is_created = await self._create_for_schedule(attempt, schedule[0])
            elif self.runner is None:
                is_created = await connection.write(attempt.write(connection.new_row_version()))
            else:
                is_created = await self.runner.create(attempt)
            if is_created:
                return attempt.head
            row, *schedule = await connection.get(wanted)
        found = Head.of(row.value)
        if not job.is_same_as(found):
            error = KeyReused(head.id)
            error.args = (f"the job id {head.id!r} is used for another flow, key or input",)
            raise error
        return found

    async def create_unless_queued(
        self, job: NewJob, delay_s: float, timeout_s: float | None, *, replace: bool
    ) -> Head:
        """See `KeyedSubmits.create_unless_queued`."""
        head = await self._keyed.create_unless_queued(job, delay_s, timeout_s, replace=replace)
        self._poll_soon()
        return head

    async def _create_for_schedule(self, job: NewJob, schedule: Row) -> bool:
        """Store a job whose id a schedule may be about to use. As the schedule's row guards all
        jobs with such ids, only one of the two writes is applied.
        """
        write = job.write(self.connection.new_row_version())
        puts = [(write.key, job.head.packed()), *write.puts]
        guarded = Write(schedule.key, schedule.stamp, write.stamp, schedule.value, puts)
        is_created = await self.connection.write(guarded)
        self._poll_soon()
        return is_created

    async def send_event(self, job_id: str, name: str, value: object, key: str | None) -> bool:
        """Store an event, unless one with its key is stored. Returns False if the job has
        finished.
        """
        data = values.dump(value, any_class=True)
        connection = self.connection
        snapshot = await connection.read([keys.only(keys.head(job_id))])
        if not snapshot.rows[0]:
            raise not_found(job_id)
        head = Head.of(snapshot.rows[0][0].value)
        if head.status in FINISHED:
            return False
        row_version = connection.new_row_version()
        sent_at = connection.ordered(snapshot.now)
        unique = keys.number(row_version)
        mark = keys.event_key(job_id, head.nonce, name, key) + (unique if key is None else b"")
        event_key = keys.events(job_id, head.nonce, name) + keys.time(sent_at) + unique
        puts = [(event_key, Event(name, data, sent_at).packed()), marker_for(head, row_version)]
        if key is None:
            puts.append(expiry_of(mark, sent_at + min(max(self._retention_s, 60), _EVENT_MARK_S)))
        await connection.write(Write(mark, ABSENT, row_version, pack(), puts))
        self._poll_soon()
        return True

    # --- cancelling and resuming ---

    async def cancel(self, job_id: str) -> Head:
        """Store the request to cancel a job. One that has not started is cancelled at once."""
        connection = self.connection
        while True:
            job = await self.find(job_id)
            head = job.head
            row_version = connection.new_row_version()
            if head.status in FINISHED or head.stopping:
                return head
            if head.owner is not None:
                request = keys.messages(job_id, head.nonce)
                await connection.write(request_to(head, request, row_version))
                break
            records = None
            if head.status == "paused":
                records = await records_to_stop(connection, head, await self.peers())
            decisions.wake(job, connection.now(), self._retention_s, cancel=True, records=records)
            if await connection.write(job.write(row_version)):
                break
        self._poll_soon()
        return head

    async def terminate(self, job_id: str) -> Head:
        """Finish a job and its descendants as cancelled. Raises `JobNotFound`."""
        head = await terminate_tree(self.connection, job_id, self._retention_s)
        self._poll_soon()
        return head

    async def resume(self, job_id: str, *, force: bool) -> Head:
        """Continue a job and its descendants. Raises `ConfigError` and `JobNotFound`."""
        head = await resume_tree(self.connection, job_id, force=force)
        self._poll_soon()
        return head

    # --- reading ---

    async def describe(self, job_id: str) -> DurableJobDetails:
        """Return a job with its steps. Raises `JobNotFound`."""
        connection = self.connection
        head = (await self.find(job_id)).head
        records = await read_records(connection, job_id)
        ranges = [keys.under(keys.invalid_events(job_id, head.nonce), _INVALID_EVENTS_SHOWN)]
        ranges += [unread_events_range(head), keys.under(keys.LEASES)]
        ranges += [keys.only(keys.outcome(job_id))] if head.status == "failed" else []
        snapshot = await connection.read(ranges)
        invalid, unread, leases, *outcome = snapshot.rows
        (head,) = await with_paused_children(connection, [head])
        info = info_of(head)
        reason = head.pause_reason
        if reason is None and (head.ready_at is not None or head.status == "queued"):
            reason = Peers.of(leases, snapshot.now).why_queued(head)
            reason = reason or await why_held(connection, head) or None
            info = replace(info, error=reason or "")
        failures = [Outcome.of(row.value) for rows in outcome for row in rows]
        events = (Event.of(row.value) for row in invalid)
        return DurableJobDetails(
            info=info,
            steps=steps_of(records),
            reason=reason,
            step=head.step,
            traceback="".join(error_traceback(each.data) for each in failures if each.is_error),
            invalid_events=[
                InvalidEvent(e.name, values.load_plain(e.value), e.error, e.sent_at) for e in events
            ],
            version=head.version,
            engine=head.owner,
            parent=head.parent[0] if head.parent else None,
            caller=head.caller,
            paused_child=head.paused_child,
            unread_events=unread_events_of(unread),
        )

    async def newest(
        self, limit: int, statuses: Sequence[str], flow: str | None, before: JobInfo | None
    ) -> list[Head]:
        """Return the newest jobs. The time does not depend on how many are stored."""
        names = await self._flows(statuses) if flow is None else [keys.text(flow)]
        prefixes = [keys.listed(status) + name for name in names for status in statuses]
        last = before and keys.time(before.accepted_at) + keys.text(before.id)
        ranges = [Range(p, p + last if last else keys.after(p), limit, True) for p in prefixes]
        snapshot = await self.connection.read(ranges)
        lists = [
            [(row.key[len(prefix) :], row.value) for row in rows]
            for prefix, rows in zip(prefixes, snapshot.rows, strict=True)
        ]
        found = islice(merge(*lists, reverse=True), limit)
        rows = await self.connection.get([keys.head(unpack(value)[0]) for _, value in found])
        heads = (job.head for job in map(self._unreadable.job_of, rows) if job is not None)
        return [head for head in heads if head.status in statuses]

    async def lists(self, statuses: Sequence[str] = STATUSES) -> list[bytes]:
        """Return the prefix of each status and flow that has jobs."""
        return [prefix for each in (await self._flows(statuses)).values() for prefix in each]

    async def _flows(self, statuses: Sequence[str]) -> dict[bytes, list[bytes]]:
        """Return the flows that have jobs, as parts of keys, each with the prefixes of its lists.
        Each read has all statuses, or it would miss a job whose status changes meanwhile.
        """
        found: dict[bytes, list[bytes]] = {}
        lists = [keys.listed(each) for each in statuses]
        start = b""
        while True:
            snapshot = await self.connection.read(
                [Range(p + start, keys.after(p), 1) for p in lists]
            )
            firsts = {
                prefix: keys.with_next_text(rows[0].key, prefix)[len(prefix) :]
                for prefix, rows in zip(lists, snapshot.rows, strict=True)
                if rows
            }
            if not firsts:
                return found
            name = min(firsts.values())
            found[name] = [prefix + name for prefix, first in firsts.items() if first == name]
            start = keys.after(name)
