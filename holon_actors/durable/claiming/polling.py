"""Polls the store with one read, and passes the rows to the parts of claiming."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain
from typing import Protocol

from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.next_jobs import NextJobs
from holon_actors.durable.claiming.stopping_jobs import StoppingJobs
from holon_actors.durable.claiming.takeover import Takeover
from holon_actors.durable.claiming.timers import Timers
from holon_actors.durable.connection import POLL_S, Idle, StoreConnection
from holon_actors.durable.rows import keys
from holon_actors.storage.store import Range, Row

__all__ = ["Poller"]

_IDLE = Idle(POLL_S, timers=[keys.TIMERS, keys.TIMED_NOTICES], watches_leases=True)


class Watcher(Protocol):
    """A part that shares the read of each poll."""

    timers: Sequence[bytes]  # see `Idle`

    def ranges(self) -> list[Range]:
        """Return what the next poll reads for it."""

    def note_rows(self, rows: Sequence[Sequence[Row]]) -> None:
        """Take the rows of those ranges."""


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

    async def poll(self) -> float | Idle:
        """Poll once. Returns the seconds until the next poll."""
        queue = self._next_jobs.plan_read()
        ranges = [
            keys.under(keys.LEASES),
            self._timers.due_range(),
            self._stopping_jobs.next_range(),
        ]
        queues = queue.ranges
        ranges += [*queues, *self._leases.orphan_ranges()]
        watched = [watcher.ranges() for watcher in self.watchers]
        snapshot = await self._connection.read(
            [*ranges, *chain(*watched)], retry_config_errors=True
        )
        at = len(ranges)
        for watcher, own in zip(self.watchers, watched, strict=True):
            watcher.note_rows(snapshot.rows[at : at + len(own)])
            at += len(own)
        leases, timers, stopping, *rest = snapshot.rows[: len(ranges)]
        queued = rest[: len(queues)]
        orphans = [row for rows in rest[len(queues) :] for row in rows]

        has_more = await self._leases.observe(leases, snapshot.now)
        if orphans:
            has_more |= await self._takeover.recover(orphans)
        has_more |= await self._timers.wake_jobs(timers)
        has_more |= await self._stopping_jobs.claim_all(stopping)
        has_more |= await self._next_jobs.claim_next(queue, queued)
        if has_more:
            return 0.0
        watched_timers = (prefix for watcher in self.watchers for prefix in watcher.timers)
        return _IDLE._replace(timers=[*_IDLE.timers, *watched_timers])
