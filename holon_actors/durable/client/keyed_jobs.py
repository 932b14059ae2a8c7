"""Stores jobs that have a key: in the order of their submits, and with `if_queued`."""

from __future__ import annotations

from collections.abc import Sequence

from holon_actors.durable.client.new_jobs import NewJob
from holon_actors.durable.client.submit_options import SubmitOptions
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import Head, JobRows, QueueState, keys, pack, unpack
from holon_actors.jobs import FINISHED
from holon_actors.storage.store import ABSENT, Range, Row, Write

__all__ = ["KeyedSubmits", "last_in_queue", "time_in", "why_held"]

_POSTPONED_MAX = 10  # times the delay, from the first submit


class KeyedSubmits:
    """The submits with a key of one event loop."""

    def __init__(self, connection: StoreConnection) -> None:
        self._connection = connection
        self._last = 0.0

    async def next_times(self, heads: Sequence[Head | None]) -> list[float]:
        """Return increasing times from the store's on, so that each job is behind all of its queue
        that were stored before. An estimate would depend on the clock of the client.
        """
        ranges = [*{last_in_queue(head): None for head in heads if head and head.key is not None}]
        snapshot = await self._connection.read(ranges)
        for wanted, rows in zip(ranges, snapshot.rows, strict=True):
            self._last = max([self._last, *(time_in(wanted, row) for row in rows)])
        times = []
        for _ in heads:
            self._last = max(snapshot.now, self._last + 2e-6)
            times.append(self._last)
        return times

    async def create_unless_queued(self, job: NewJob, options: SubmitOptions) -> Head:
        """Return the queue's job that was submitted in this way and has not started, or store one.

        One row of the queue names that job, and guards its creation.
        """
        connection = self._connection
        assert job.head.key is not None
        key = keys.unique_job(job.head.flow, job.head.key)
        while True:
            (now,) = await self.next_times([job.head])
            (row,) = await connection.get([key])
            (found,) = await connection.get([keys.head(unpack(row.value)[0])]) if row else [None]
            queued = JobRows.of(found) if found else None
            if queued is not None and queued.head.nonce == job.head.nonce:
                return queued.head  # a write without a response was applied
            if queued is not None and _has_not_started(queued.head):
                if options.if_queued == "skip":
                    return queued.head
                _replace(queued, job, now, options)
                write = queued.write(connection.new_row_version())
                if await job.commit(connection, queued.head, write):
                    return queued.head
                continue
            attempt = job.attempt()
            attempt.head.is_unique = True
            attempt.schedule(now, delay_s=options.delay_from(now), timeout_s=options.timeout_s)
            write = attempt.write(connection.new_row_version())
            puts = [(write.key, attempt.head.packed()), *write.puts]
            expected = ABSENT if row is None else row.stamp
            guarded = Write(key, expected, write.stamp, pack(job.head.id), puts)
            if await job.commit(connection, attempt.head, guarded):
                return attempt.head
            (own,) = await connection.get([write.key])
            if own is not None:  # as above, and another job has followed it
                return Head.of(own.value)


def last_in_queue(head: Head) -> Range:
    """Return the range of the last job that waits with a job's flow, key and priority."""
    prefix = keys.backlog(head.flow, head.key) + keys.priority(head.priority)
    return Range(prefix, keys.after(prefix), 1, reverse=True)


def time_in(wanted: Range, row: Row) -> float:
    """Return when the job of `last_in_queue` was due."""
    return keys.time_of(row.key[len(wanted.start) :])


def _has_not_started(head: Head) -> bool:
    return head.is_unique and not head.has_started and head.status not in FINISHED


def _replace(queued: JobRows, new: NewJob, now: float, options: SubmitOptions) -> None:
    head = queued.head
    for name in ("digests", "caller", "priority", "version", "any_version", "span", "tags"):
        setattr(head, name, getattr(new.head, name))
    queued.set_input(new.given.packed())
    start = now + options.delay_from(now)
    if options.start_at is None:
        start = max(min(start, head.created_at + _POSTPONED_MAX * options.delay_s), now)
    head.timeout_s = timeout_s = options.timeout_s
    head.deadline = None if timeout_s is None else start + timeout_s
    if start > now:
        head.ready_at = None
        head.wake_at = head.due_at = start
    elif head.ready_at is None:
        head.wake_at = None
        head.ready_at = head.due_at = now


async def why_held(connection: StoreConnection, head: Head) -> str:
    """Return what holds a queued job back, or an empty string."""
    if not head.is_in_progress and any(
        await connection.get([keys.SUSPENDED + keys.text(head.flow)])
    ):
        return "suspend"
    if head.held_by is not None:
        return f"its next step waits for a limit: {head.held_by}"
    if head.key is None or head.is_in_progress or head.ready_at is None:
        return ""
    queue = keys.only(keys.key_queue(head.flow, head.key))
    snapshot = await connection.read([queue, keys.under(keys.places(head.flow, head.key), 1)])
    states, places = snapshot.rows
    state = QueueState.of(states[0].value) if states else QueueState()
    if state.held_by == "key_concurrency" and places and head.needs_place:
        holder = unpack(places[0].value)[0]
        return "" if holder == head.id else f"key_concurrency: job {holder!r} holds a place"
    return "key_rate" if state.waits_for_rate else ""
