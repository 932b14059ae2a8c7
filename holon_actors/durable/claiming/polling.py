"""Polls the store with one read, and passes the rows to the parts of claiming.

An engine that has nothing to do, and gets notifications, polls less often. Polls remain the
guarantee: a lost notification costs at most that interval.
"""

from __future__ import annotations

import math
from collections.abc import Awaitable, Callable, Sequence
from itertools import chain, islice
from typing import Protocol

from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.next_jobs import NextJobs
from holon_actors.durable.claiming.waking import StoppingJobs, Takeover, Timers
from holon_actors.durable.connection import POLL_S, Idle, PeriodicTask, StoreConnection
from holon_actors.durable.rows import keys, staged_rows
from holon_actors.storage.store import Range, Row
from holon_actors.util.loop_clock import is_simulated

__all__ = ["IDLE_POLL_S", "Poller"]

IDLE_POLL_S = 0.9  # below the second in which a suspension takes effect

_ASLEEP_S = 5.0
_TIMED = (keys.TIMERS, keys.TIMED_NOTICES)
_TIMER_MIN_S = 0.01  # between polls for timers, so that many of them share one
_LEASES = keys.under(keys.LEASES)
# A transaction may commit its calls without a notification.
_HAS_STAGED_CALLS = keys.only(staged_rows.IN_USE)
_NO_POLL = "no poll for jobs has finished"

Work = Callable[[], Awaitable[float | Idle]]


class Watcher(Protocol):
    """A part that shares the read of each poll."""

    timers: Sequence[bytes]  # see `Idle`

    def ranges(self) -> list[Range]:
        """Return what the next poll reads for it."""

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        """Take the rows of those ranges."""


class _Upkeep:
    """Periodic work that has nothing to do while some ranges are empty. The polls of an idle engine
    look at those, which saves a read for each.
    """

    timers: Sequence[bytes] = ()

    def __init__(
        self, name: str, connection: StoreConnection, work: Work, wanted: Callable[[], list[Range]]
    ) -> None:
        self._connection = connection
        self.task = PeriodicTask(name, self._run)
        self._work = work
        self._wanted = wanted
        self._read_at = -math.inf
        self._is_empty = False

    def ranges(self) -> list[Range]:
        return self._wanted() if self._connection.is_listening and self._age_s > 0.5 else []

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        if rows:
            self._read_at = self._connection.local_time()
            if self._is_empty and any(rows):
                self.task.trigger()
            self._is_empty = not any(rows)

    @property
    def _age_s(self) -> float:
        return abs(self._connection.local_time() - self._read_at)

    async def _run(self) -> float | Idle:
        if not self._is_empty or self._age_s >= 1.0:
            return await self._work()
        # A simulation skips the idle polls that would trigger it.
        return 1.0 if is_simulated(self._connection.loop) else _ASLEEP_S


class Poller:
    """Finds the work of one engine."""

    def __init__(
        self,
        connection: StoreConnection,
        leases: Leases,
        takeover: Takeover,
        timers: Timers,
        next_jobs: NextJobs,
        stopping_jobs: StoppingJobs,
    ) -> None:
        self._connection = connection
        self._leases = leases
        self._takeover = takeover
        self._timers = timers
        self._next_jobs = next_jobs
        self._stopping_jobs = stopping_jobs
        self.watchers: list[Watcher] = []

    def upkeep(self, name: str, work: Work, wanted: Callable[[], list[Range]]) -> PeriodicTask:
        """Return periodic work that is skipped while polls find no row in some ranges."""
        upkeep = _Upkeep(name, self._connection, work, wanted)
        self.watchers.append(upkeep)
        return upkeep.task

    async def poll(self) -> float | Idle:
        """Poll once. Returns the seconds until the next poll."""
        self._connection.watch(_NO_POLL)
        written_until = self._leases.written_until
        queue = self._next_jobs.plan_read()
        groups = [
            [_LEASES, self._timers.due_range(), self._stopping_jobs.next_range()],
            queue.ranges,
            self._leases.orphan_ranges(),
            self._outlook_ranges(),
            *(watcher.ranges() for watcher in self.watchers),
        ]
        snapshot = await self._connection.read([*chain(*groups)])
        found = iter(snapshot.rows)
        own, queued, orphans, outlook, *watched = ([*islice(found, len(each))] for each in groups)
        for watcher, rows in zip(self.watchers, watched, strict=True):
            watcher.note_rows(rows)
        leases, timers, stopping = own

        has_more = await self._leases.observe(leases, snapshot.now, written_until)
        if any(orphans):
            self._leases.expect_orphans()
            has_more |= await self._takeover.recover([*chain(*orphans)])
        has_more |= await self._timers.wake_jobs(timers)
        has_more |= await self._stopping_jobs.claim_all(stopping)
        if not self._timers.is_catching_up:
            has_more |= await self._next_jobs.claim_next(queue, queued, self._timers.handled_until)
        self._connection.note_success(_NO_POLL)
        if has_more or self._timers.is_catching_up:
            return 0.0
        has_work = any((timers, stopping, *orphans, *queued[1:]))
        timed = [*_TIMED, *(prefix for watcher in self.watchers for prefix in watcher.timers)]
        return Idle(self._delay_s(outlook, has_work), timers=timed, watches_leases=True)

    def _outlook_ranges(self) -> list[Range]:
        """Return the ranges that tell when the next poll is due."""
        if not self._connection.is_listening:
            return []
        return [_HAS_STAGED_CALLS, *(keys.under(prefix, 1) for prefix in _TIMED)]

    def _delay_s(self, outlook: Sequence[Sequence[Row]], has_work: bool) -> float:
        if not outlook:
            return POLL_S
        has_staged_calls, *firsts = outlook
        now = self._connection.now()
        delay_s = POLL_S if has_work or has_staged_calls else IDLE_POLL_S
        delay_s = min(delay_s, max(self._leases.next_expiry - now, POLL_S))
        for row in chain(*firsts):
            due_s = keys.time_of(row.key[1:]) - now
            delay_s = min(delay_s, POLL_S if due_s < 0 else max(due_s + 1e-3, _TIMER_MIN_S))
        return delay_s
