"""Stores jobs that have a key: in the order of their submits, and with `if_queued`.

The jobs of one flow and key form a *queue*, which is ordered by time. So a new job gets a time
behind the last job in its queue. Jobs that are delayed until the same datetime also get a *rank*, a
number that counts up from 0 and keeps them in the order of their submits.

For `if_queued="skip"` and `"replace"`, one row for each queue and caller names the last job that
was submitted in this way. Writes are conditional on that row, so concurrent submits create one job.

A job's own row is its *head*. Its *nonce* is a random value that tells it from an earlier or later
job with the same id.
"""

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass, field
from itertools import takewhile
from weakref import WeakValueDictionary

from holon_actors.persistence.connection import IncreasingTimes, StoreConnection
from holon_actors.persistence.rows import (
    Head,
    JobRows,
    QueueState,
    keys,
    life_cycle,
    pack,
    submit_changes,
    unpack,
)
from holon_actors.persistence.submits.new_jobs import NewJob, SubmitOptions
from holon_actors.storage.store import ABSENT, Range, Row, Snapshot, Write
from holon_actors.util.backoff import backoff_s

# "replace" postpones a job to at most this many times its delay after its first submit.
_POSTPONED_MAX = 10
# The number of due times whose last rank is remembered.
_RANKS_MAX = 10_000

_Submit = tuple[NewJob, SubmitOptions]


@dataclass
class _Burst:
    """The concurrent submits with `if_queued` of one caller to one queue. The submit that gets the
    lock stores all that wait, in one write.
    """

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    waiting: dict[NewJob, SubmitOptions] = field(default_factory=dict)
    # For each waiting submit that a write has covered: the job that it returns.
    stored: dict[NewJob, Head] = field(default_factory=dict)


class KeyedSubmits:
    """The submits with a key of one event loop."""

    def __init__(self, connection: StoreConnection) -> None:
        self._connection = connection
        self._times = IncreasingTimes()
        # The last rank for each queue and due time, including submits that are still in flight.
        self._last_ranks: dict[Range, int] = {}
        self._bursts = WeakValueDictionary[bytes, _Burst]()

    async def next_times(self, submits: Sequence[_Submit | None]) -> list[float]:
        """Return an increasing time for each submit, and set each job's `rank`, so that it is
        behind all jobs of its queue that were stored before. The times start at the store's time,
        which is read: an estimate would depend on the clock of the client.
        """
        keyed = [(job, how) for job, how in filter(None, submits) if job.head.key is not None]
        queues = {last_in_queue(job.head): None for job, _ in keyed}
        ties = {job: job.last_rank_at(how.start_at) for job, how in keyed if how.start_at}
        ranges = [*queues, *dict.fromkeys(ties.values())]
        snapshot = await self._connection.read(ranges)
        rows_by_range = dict(zip(ranges, snapshot.rows, strict=True))
        ranks = self._last_ranks
        if len(ranks) > _RANKS_MAX:
            ranks.clear()
        for job, rank_range in ties.items():
            stored = (unpack(row.value)[0] for row in rows_by_range[rank_range])
            job.rank = ranks[rank_range] = max([ranks.get(rank_range, -1), *stored]) + 1
        now = time_behind([*queues], snapshot)
        return [self._times.next(now) for _ in submits]

    async def create_unless_queued(self, job: NewJob, options: SubmitOptions) -> Head:
        """Return the caller's job in the queue that was submitted in this way and has not started,
        or store one. One row names that job, and guards its creation.
        """
        assert job.head.key is not None
        key = keys.unique_job(job.head.flow, job.head.key, job.head.caller)
        burst = self._bursts.setdefault(key, _Burst())
        burst.waiting[job] = options
        try:
            async with burst.lock:
                if job not in burst.stored:
                    await self._store_first(key, burst, job)
                return burst.stored[job]
        finally:
            del burst.waiting[job]
            burst.stored.pop(job, None)

    async def _store_first(self, key: bytes, burst: _Burst, first: NewJob) -> None:
        """Store the submit `first` together with the others that wait. Retry after conflicts."""
        # A submit with a `writer` needs a write of its own.
        shared = dict(takewhile(lambda submit: submit[0].writer is None, burst.waiting.items()))
        batch = shared if first in shared else {first: burst.waiting[first]}
        conflicts = 0
        while True:
            head = await self._store_as_one(key, [*batch.items()])
            if head is not None:
                break
            if conflicts:
                delay_s = backoff_s(conflicts, 0.01, 1.0, "exponential")
                await asyncio.sleep(self._connection.rng.uniform(0, delay_s))
            conflicts += 1
        burst.stored.update((job, head) for job in batch if job in burst.waiting)

    async def _store_as_one(self, key: bytes, submits: Sequence[_Submit]) -> Head | None:
        """Write what the submits would leave one by one. Returns None after a conflict."""
        connection = self._connection
        job, options = submits[0]
        times = await self.next_times(submits)
        timed = [*zip(submits, times, strict=True)]
        row, queued = await self._last_job(key, job.head)
        if queued is not None and queued.head.nonce == job.head.nonce:
            return queued.head  # An earlier write was applied, although its response was lost.
        if queued is None or not life_cycle.takes_submits(queued.head, times[-1]):
            # The first submit creates the job, and the others find it queued.
            queued = job.attempt()
            queued.head.is_unique = True
            queued.schedule_as(options, times[0], connection)
            del timed[0]
        for (new, new_options), now in timed:
            if new_options.if_queued == "replace":
                _replace(queued, new, now, new_options)
        if not queued.is_changed:
            return queued.head
        version = connection.new_row_version()
        if isinstance(queued, NewJob):
            expected = row.stamp if row else ABSENT
            write = Write(key, expected, version, pack(job.head.id), queued.puts(version))
        else:
            write = queued.write(version)
        if await job.commit(connection, queued.head, write):
            return queued.head
        # The write may have been applied with its response lost, and another job may have followed.
        (head_row,) = await connection.get([keys.head(job.head.id)])
        return None if head_row is None else Head.of(head_row.value)

    async def _last_job(self, key: bytes, new: Head) -> tuple[Row | None, JobRows | None]:
        """Return the row that names a caller's last job, and that job.

        Versions before 0.4.0 have one such row for all callers. It is consulted if the caller has
        no row of its own. The job's caller is compared in any case, because "replace" in those
        versions changes the caller of a job.
        """
        get = self._connection.get
        old_key = keys.unique_job(new.flow, new.key or "")
        rows = await get([*dict.fromkeys([key, old_key])])
        caller_row = rows[0]
        naming_row = caller_row or rows[-1]
        if naming_row is None:
            return caller_row, None
        (head_row,) = await get([keys.head(unpack(naming_row.value)[0])])
        last = JobRows.of(head_row) if head_row else None
        if last is None or last.head.caller != new.caller:
            return caller_row, None
        return caller_row, last


def last_in_queue(head: Head) -> Range:
    """Return the range of the last job that waits with a job's flow, key and priority."""
    prefix = keys.backlog(head.flow, head.key) + keys.priority(head.priority)
    return Range(prefix, keys.after(prefix), 1, reverse=True)


def time_behind(queues: Sequence[Range], snapshot: Snapshot) -> float:
    """Return the store's time, or a later one that is behind the last job of each queue. `queues`
    are ranges from `last_in_queue`, and the first ranges of the snapshot.
    """
    latest = snapshot.now
    for queue, rows in zip(queues, snapshot.rows, strict=False):
        for row in rows:
            due = keys.time_of(row.key[len(queue.start) :])
            latest = max(latest, due + keys.TICK_S)
    return latest


def _replace(queued: JobRows, new: NewJob, now: float, options: SubmitOptions) -> None:
    """Give a queued job the input and the options of a new submit."""
    head = queued.head
    submit_changes.replace_submit(queued, new.head, new.given.packed())
    start = now + new.ranked_delay(options, now, queued)
    if options.start_at is None:
        was_due = head.due_at or now
        latest = max(head.created_at + _POSTPONED_MAX * options.delay_s, was_due, now)
        start = min(start, latest)
    submit_changes.reschedule(queued, now, start, options.timeout_s)


async def why_held(connection: StoreConnection, head: Head) -> str:
    """Return what holds a queued job back, or an empty string."""
    if head.status in ("done", "failed", "cancelled"):
        return ""
    if not life_cycle.is_in_progress(head):
        (suspension,) = await connection.get([keys.SUSPENDED + keys.text(head.flow)])
        if suspension is not None:
            return "suspend"
    if head.held_by is not None:
        return f"its next step waits for a limit: {head.held_by}"
    if head.key is None or life_cycle.is_in_progress(head) or head.ready_at is None:
        return ""
    queue = keys.only(keys.key_queue(head.flow, head.key))
    snapshot = await connection.read([queue, keys.under(keys.places(head.flow, head.key), 1)])
    states, places = snapshot.rows
    state = QueueState.of(states[0].value) if states else QueueState()
    if state.held_by == "key_concurrency" and places and head.needs_place:
        holder = unpack(places[0].value)[0]
        return "" if holder == head.id else f"key_concurrency: job {holder!r} holds a place"
    if state.held_by == "sibling":
        taken = [keys.under(keys.places(name, head.key), 1) for name in state.siblings]
        holders = [row for rows in (await connection.read(taken)).rows for row in rows]
        if holders:
            holder = unpack(holders[0].value)[0]
            return f"key_concurrency: job {holder!r} of another variant of its flow holds a place"
        return "key_concurrency: a job of another variant of its flow comes first"
    if state.held_by == "window":
        return "an earlier job of its key waits for a limit"
    return "key_rate" if state.waits_for_rate else ""
