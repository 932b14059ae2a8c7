"""Polls a store for a consumer, claims as many jobs as its program has room for, and writes what
the program reports.

A store may have no engine at all, so a poll also does the *upkeep*: it takes over the jobs of dead
owners, queues the jobs whose delay is over, applies the calls that applications have *staged* in
their own transactions, and notices what has expired. A *lease* is the row that shows that an owner
is alive.
"""

import asyncio
import logging
import math
from collections import deque
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from contextvars import Context
from itertools import chain, islice
from typing import Any, Protocol

from holon_actors.durable.claiming import (
    IDLE_POLL_S,
    Capacity,
    Claimer,
    Fleet,
    FleetWatch,
    JobSpans,
    OwnLease,
    Takeover,
    Timers,
    delete_expired,
    expired_range,
    next_spread,
)
from holon_actors.durable.client import JobStore, held_names
from holon_actors.durable.consumer.claimed_job import ClaimedJob
from holon_actors.durable.consumer.prefetch import Prefetch
from holon_actors.durable.consumer.queue_reader import QueueReader
from holon_actors.durable.replay import Registry
from holon_actors.persistence.connection import (
    POLL_S,
    BackgroundTasks,
    Idle,
    PeriodicTask,
    Subscription,
)
from holon_actors.persistence.rows import Head, JobRows, Peers, keys, staged_rows, topics
from holon_actors.storage.shared_table import is_shared
from holon_actors.storage.store import Range, Row, Store

_CLAIMS = 256  # One poll claims at most this many jobs.
# While changes are frequent, those of this time share a commit. A crash loses them.
_BATCH_S = 0.02
_BUSY_POLL_S = 0.1  # Notifications cause no more polls than this while the program has enough jobs.
_LAST_WRITES_S = 5.0  # `close` waits this long for the store.

_log = logging.getLogger("holon_actors.durable")


class Program(Protocol):
    """What runs the jobs of a consumer."""

    @property
    def room(self) -> int:
        """The number of further jobs that it would take."""

    @property
    def free_slots(self) -> int:
        """The number of further jobs that it would start at once."""

    @property
    def needs_jobs(self) -> bool:
        """True if it has room, and may soon have nothing to do."""

    def take(self, jobs: Sequence[ClaimedJob]) -> None:
        """Take jobs that were claimed."""


class _DeclaredNames(Registry):
    """Tells the lease the names of the consumer's flows. It has no code for them."""

    declared: Sequence[str] = ()

    @property
    def flow_versions(self) -> list[list[Any]]:
        return [[name, None] for name in self.declared]


class JobConsumer:
    """It belongs to the event loop that has created it. Other threads may use `has_lease`, `serve`,
    `poll_soon` and `change`.
    """

    def __init__(
        self,
        store: Store,
        program: Program,
        lease_s: float,
        retention_s: float,
        failed_retention_s: float,
    ) -> None:
        self._jobs = JobStore(store, retention_s)
        self.connection = connection = self._jobs.connection.background
        self.id = f"{connection.rng.getrandbits(48):012x}"
        self.retention_s = retention_s
        self.failed_retention_s = failed_retention_s
        self.tasks = BackgroundTasks(connection.loop, Context(), self.id)
        self._program = program
        self._owned: dict[str, ClaimedJob] = {}
        self._names = _DeclaredNames()
        self._queues = QueueReader({})
        self._prefetch = Prefetch()
        self._polling = PeriodicTask("poller", self._poll)
        self._retention = PeriodicTask("retention", self._delete_expired)
        self._staging = PeriodicTask("staged-calls", self._apply_staged_calls)
        self._fleet = Fleet(
            self.id, connection.local_time, is_search_costly=is_shared(connection.store)
        )
        self._lease = OwnLease(
            connection,
            self._fleet,
            self._names,
            lease_s,
            on_acquired=self._polling.trigger,
            on_expired=self._confirm_ownership,
            running_steps=tuple,
        )
        self._lease.capabilities |= {Peers.RETENTION: retention_s, Peers.CONSUMER: True}
        self._lease.capabilities[Peers.FAILED_RETENTION] = failed_retention_s
        self._claimer = Claimer(
            connection=connection,
            registry=self._names,
            lease=self._lease,
            fleet=self._fleet,
            capacity=Capacity(1, self._lease, lambda: None),
            owned=self._owned,
            claim=lambda job: None,
        )
        self._fleet_watch = FleetWatch(self._claimer)
        spans = JobSpans(connection, lambda: None)
        self._timers = Timers(
            self._claimer, retention_s, failed_retention_s, spans, lambda head, outcome: None
        )
        self._subscription = Subscription(connection, topics.JOBS, self._on_notification)
        self._upkeep_at = -math.inf
        self._has_backlog = False  # True if the last poll may have left jobs in the store.
        self._spread = 1.0  # How many jobs to read for each that is claimed: see `next_spread`.
        self._changes: deque[tuple[ClaimedJob, Callable[[], None]]] = deque()
        self._is_write_scheduled = False
        self._write_pace = topics.Pace()

    def start(self, *, needs_keeper: bool) -> None:
        """Start in the background. It `needs_keeper` if jobs may hold the GIL of this process."""
        self.tasks.spawn(self._run(needs_keeper=needs_keeper))

    async def _run(self, *, needs_keeper: bool) -> None:
        await self._lease.renew()
        if self.connection.had_outage:
            self._lease.note_outage()
        if needs_keeper and self._lease.can_have_keeper:
            self.tasks.spawn(self._lease.run_keeper())
        ownership = PeriodicTask("ownership", Takeover(self._claimer).recover_own)
        for task in (
            self._lease.renewal,
            self._polling,
            self._retention,
            self._staging,
            ownership,
        ):
            self.tasks.spawn(self._repeat(task))

    def repeat(self, work: Callable[[], Awaitable[float]]) -> None:
        """Repeat work of the program until `close`. It returns the seconds until its next call."""
        self.tasks.spawn(self._repeat(PeriodicTask("program", work)))

    async def _repeat(self, task: PeriodicTask) -> None:
        is_due = asyncio.Event()
        task.on_due = is_due.set
        while True:
            is_due.clear()
            task.is_due = False
            try:
                delay = await task.work()
            except Exception:  # noqa: BLE001  # The lease and the jobs depend on this work.
                _log.exception("engine %s: its %s has failed, retrying", self.id, task.name)
                await asyncio.sleep(1.0)
                continue
            delay_s = delay.delay_s if isinstance(delay, Idle) else delay
            timer = self.connection.loop.call_later(delay_s, is_due.set)
            try:
                await is_due.wait()
            finally:
                timer.cancel()

    async def close(self) -> None:
        """Release all jobs and the lease."""
        self._queues = QueueReader({})
        self._subscription.close()
        try:
            async with asyncio.timeout(_LAST_WRITES_S):
                while self._owned:
                    for job in self._owned.values():
                        job.release()
                    await asyncio.sleep(_BATCH_S)
                self.tasks.cancel()
                await self.tasks.wait(_LAST_WRITES_S)
                await self._lease.release()
        except TimeoutError:
            _log.warning("the store is unavailable: others take over when this lease has expired")
        finally:
            self.tasks.cancel()
            self.connection.close()

    # --- for any thread ---

    @property
    def has_lease(self) -> bool:
        """False well before others may take the jobs over. No job should start then."""
        return self._lease.is_held and self._lease.is_current

    def serve(self, groups: Mapping[str, Sequence[str]], *, takes_turns: bool) -> None:
        """Claim the jobs of these groups of flows from now on: see `QueueReader`."""
        self._queues = QueueReader(groups, takes_turns=takes_turns)
        self._names.declared = list(chain(*groups.values()))
        self._call_soon(self._lease.renew_soon)
        self._call_soon(self._polling.trigger)

    def poll_soon(self) -> None:
        """Poll if the program needs jobs, unless the store is known to have none."""
        if self._has_backlog and not self._polling.is_due and self._needs_jobs:
            self._call_soon(self._polling.trigger)

    def change(self, job: ClaimedJob, change: Callable[[], None]) -> None:
        """Change a job on the event loop, and then write it."""
        self._changes.append((job, change))
        if not self._is_write_scheduled:
            self._is_write_scheduled = True
            self._call_soon(self._schedule_write)

    def _call_soon(self, callback: Callable[[], None]) -> None:
        with suppress(RuntimeError):  # The event loop is closed.
            self.connection.loop.call_soon_threadsafe(callback, context=self.tasks.context)

    # --- owned jobs ---

    def _schedule_write(self) -> None:
        if self._write_pace.is_exceeded_by_event(self.connection.local_time()):
            self.connection.loop.call_later(_BATCH_S, self._write_changes)
        else:
            self._write_changes()

    def _write_changes(self) -> None:
        self._is_write_scheduled = False
        changed: dict[ClaimedJob, None] = {}
        while self._changes:
            job, change = self._changes.popleft()
            if job.is_owned:
                changed[job] = None
                change()
        for job in changed:
            job.write()

    def forget(self, job: ClaimedJob) -> None:
        """Remove a job that has left this consumer."""
        if self._owned.get(job.head.id) is job:
            del self._owned[job.head.id]
            if job.head.ready_at is not None:
                self._polling.trigger()

    def _confirm_ownership(self) -> None:
        for job in self._owned.values():
            job.confirm_ownership()

    # --- polling ---

    @property
    def _is_upkeep_due(self) -> bool:
        return self.connection.local_time() - self._upkeep_at >= _BUSY_POLL_S

    @property
    def _needs_jobs(self) -> bool:
        if self._prefetch.is_waiting and not self._program.free_slots:
            return False
        return self._program.needs_jobs

    def _on_notification(self) -> None:
        if self._needs_jobs or self._is_upkeep_due:
            self._polling.trigger()
        else:
            self._has_backlog = True

    async def _poll(self) -> float:
        """Poll once. Returns the seconds until the next poll."""
        queues = self._queues
        room = self._room()
        limit = self._candidates_for(2 * room)  # Quick jobs make further room during the read.
        written_until = self._lease.written_until
        has_upkeep = self._is_upkeep_due or not self._has_backlog
        lease_ranges = self._fleet_watch.ranges() if has_upkeep else []
        upkeep_ranges = self._upkeep_ranges() if has_upkeep else []
        queue_ranges = [keys.under(keys.SUSPENDED), *queues.ranges(limit)] if room else []
        groups = [lease_ranges, upkeep_ranges, queue_ranges]
        # The program need not ask for a poll while this one may still bring it enough jobs.
        self._has_backlog = False
        snapshot = await self.connection.read(list(chain(*groups)))
        unread = iter(snapshot.rows)
        lease_rows, upkeep_rows, queue_rows = (list(islice(unread, len(group))) for group in groups)

        delay_s = _BUSY_POLL_S
        if has_upkeep:
            if self._fleet.reads.is_outdated(lease_ranges, lease_rows, self.connection.now()):
                return 0.0
            delay_s = await self._do_upkeep(upkeep_rows)
            if await self._fleet_watch.take_over(lease_rows, snapshot.now, written_until):
                delay_s = 0.0
        has_left_jobs = not room or await self._claim_among(queues, queue_rows, limit)
        self._has_backlog |= has_left_jobs
        if self._has_backlog and self._room():
            return 0.0 if self._needs_jobs else min(delay_s, _BUSY_POLL_S)
        return min(delay_s, POLL_S) if self._owned else delay_s

    def _room(self) -> int:
        return min(self._program.room, _CLAIMS) if self.has_lease else 0

    def _candidates_for(self, room: int) -> int:
        return round(room * self._spread) + len(self._claimer.unreadable.keys)

    async def _claim_among(
        self, queues: QueueReader, rows_by_range: Sequence[Sequence[Row]], limit: int
    ) -> bool:
        """Claim jobs and hand them to the program. Returns whether the store may have more."""
        suspensions, *queue_rows = rows_by_range
        limit = min(limit, self._candidates_for(self._room()))
        job_ids = queues.next_ids(queue_rows, limit, held_names(suspensions))
        if job_ids is None or queues is not self._queues:
            return True
        ready = []
        for job_id, rows in zip(job_ids, await self._claimer.jobs(job_ids), strict=True):
            if job_id in self._owned:
                self._owned[job_id].confirm_ownership()
            elif rows is not None and _is_claimable(rows.head):
                ready.append(rows)
        if round(self._spread) > 1:
            # Other consumers read the same jobs, so each picks some of a priority by chance.
            ready.sort(key=lambda rows: (-rows.head.priority, self.connection.rng.random()))
        jobs = [ClaimedJob(self, rows) for rows in self._share_of(ready)]
        self._owned.update((job.head.id, job) for job in jobs)
        # The claims share their commit with the changes that wait.
        self.connection.loop.call_soon(self._write_changes)
        await asyncio.gather(*map(self._claim, jobs))

        claimed = [job for job in jobs if job.is_owned]
        lost = len(jobs) - len(claimed)
        self._spread = next_spread(self._spread, len(jobs), lost, len(self._fleet.holders) or 1)
        if claimed:
            self._program.take(claimed)
        return len(job_ids) == limit or len(jobs) < len(ready)

    def _share_of(self, ready: list[JobRows]) -> list[JobRows]:
        """Return the first of these jobs, as many as this consumer should claim now."""
        candidates = ready[: self._room()]
        has_peers = len(self._fleet.holders) > 1
        at_once = self._program.free_slots if has_peers else len(candidates)
        ready_times = [rows.head.ready_at or 0.0 for rows in candidates]
        count = self._prefetch.count_to_claim(ready_times, at_once, self.connection.now())
        return candidates[:count]

    async def _claim(self, job: ClaimedJob) -> None:
        try:
            if not await job.claim():
                self.forget(job)
        except Exception as error:  # noqa: BLE001  # A damaged row must not stop other jobs.
            _log.exception("job %r fails, as its rows cannot be read", job.head.id)
            job.finish(error)
            self._write_changes()

    # --- upkeep ---

    def _upkeep_ranges(self) -> list[Range]:
        return [
            self._timers.due_range(is_on_duty=True),
            keys.under(keys.TIMERS, 1),
            expired_range(self.connection, self._fleet, 1),
            self._staged_range()._replace(limit=1),
            keys.only(staged_rows.IN_USE),
        ]

    async def _do_upkeep(self, rows_by_range: Sequence[Sequence[Row]]) -> float:
        """Act on the rows of `_upkeep_ranges`. Returns the seconds until the next poll."""
        due_timers, first_timers, expired, staged_calls, gets_staged_calls = rows_by_range
        self._upkeep_at = self.connection.local_time()
        if expired:
            self._retention.trigger()
        if staged_calls:
            self._staging.trigger()
        if await self._timers.wake_jobs(due_timers):
            return 0.0
        # An application's transaction may commit staged calls without a notification.
        is_notified = self.connection.is_listening and not gets_staged_calls
        delay_s = IDLE_POLL_S if is_notified and not due_timers else POLL_S
        if first_timers and not due_timers:
            due_in_s = keys.time_of(first_timers[0].key[1:]) - self.connection.now()
            delay_s = min(delay_s, max(due_in_s, _BATCH_S))
        return delay_s

    async def _delete_expired(self) -> float:
        delay = await delete_expired(self.connection, self._claimer.unreadable, self._fleet)
        return math.inf if isinstance(delay, Idle) else delay

    def _staged_range(self) -> Range:
        return self._jobs.staged.next_range(self._fleet.peers.newer_than(self.id))

    async def _apply_staged_calls(self) -> float:
        (calls,) = (await self.connection.read([self._staged_range()])).rows
        if not await self._jobs.staged.apply(calls):
            return math.inf
        self._polling.trigger()
        return 0.0


def _is_claimable(head: Head) -> bool:
    return head.ready_at is not None or head.held_by is not None
