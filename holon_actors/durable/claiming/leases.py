"""The lease of an engine, and the takeover of the work of engines whose leases have expired.

A lease only decides when to take over. What keeps the old owner from writing is the stamp of each
job's head row.
"""

from __future__ import annotations

import asyncio
import logging
import math
from collections.abc import Sequence
from typing import TYPE_CHECKING

from holon_actors.actors.system import is_simulated
from holon_actors.durable.claiming import processes
from holon_actors.durable.connection.idling import Idle, Renewal
from holon_actors.durable.rows import keys
from holon_actors.durable.rows.layouts import Lease, unpack
from holon_actors.durable.rows.peers import Peers
from holon_actors.storage.store import ABSENT, Range, Row, Write

if TYPE_CHECKING:
    from holon_actors.durable.host.job_runner import Host

__all__ = ["Leases"]

_RENEWALS = 4  # in the time of a lease
_OUTAGE = 0.6  # of a lease without a renewal, after which others may have missed theirs too
_RECONNECT_S = 1.0  # in which an engine renews its lease after an outage
_RECOVERED = 256  # jobs in one poll
_STEPS_SHOWN = 20
_IDLE_WITH_JOBS_S = 600.0  # as a job can be lost without a write

_log = logging.getLogger("holon_actors.durable")


class Leases:
    """An engine's own lease, and its view of the others."""

    def __init__(self, host: Host, lease_s: float) -> None:
        self.peers = Peers()
        self.lease_s = lease_s
        self.ended_steps: set[str] = set()  # their names, since the last renewal
        self._host, self._link = host, host.link
        self._process = None if is_simulated(host.link.loop) else processes.this_process()
        self._stamp = ABSENT
        self._started_at: float | None = None
        self._created_at = self._renewed_at = host.link.local_time()
        self._outage_ended_at: float | None = None
        self._is_missing = False  # another engine has deleted the own lease
        self._holders: list[str] = []  # the engines that have a row, expired or not
        self._lock = asyncio.Lock()

    @property
    def is_current(self) -> bool:
        """True unless the renewal of the own lease is long overdue."""
        return self._link.local_time() - self._renewed_at <= _OUTAGE * self.lease_s

    @property
    def is_held(self) -> bool:
        """False while other engines would take back a job that this one claims."""
        return not self._is_missing and self._link.local_time() - self._renewed_at < self.lease_s

    def note_outage(self) -> None:
        """Note that an outage has just ended, so that the others get one lease to renew theirs."""
        self._outage_ended_at = self._link.local_time()

    # --- the own lease ---

    async def renew(self, *, patient: bool = True) -> float | Idle:
        """Write the lease. Returns the seconds until the next renewal."""
        link, key = self._link, keys.lease(self._host.id)
        async with self._lock:
            while True:
                if self._stamp == ABSENT:
                    (row,) = await link.get([key], patient=patient)
                    self._stamp = ABSENT if row is None else row.stamp
                began = link.local_time()
                write = Write(key, self._stamp, link.stamp(), self._lease().packed())
                self._stamp = ABSENT  # unknown, until the write returns
                if await link.write(write, patient=patient):
                    break
                self._warn_of_expiry()
            self.ended_steps.clear()
            if not self.is_current:
                self.note_outage()
            if not self.is_held:
                self._host.poll_soon()
            self._stamp, self._renewed_at, self._is_missing = write.stamp, began, False
        delay_s = self.lease_s / _RENEWALS - (link.local_time() - began)
        return Idle(delay_s, renewal=Renewal(key, self._note_renewal)) if delay_s > 0 else 0.0

    def _warn_of_expiry(self) -> None:
        host, advice = self._host, ""
        in_flight = (call.name for run in host.runs.values() for call in run.operations.steps)
        if names := sorted({*self.ended_steps, *in_flight}):
            advice = (
                "; if a step has held the GIL or blocked the event loop, give it"
                ' isolation="process", or set a longer `lease`. Steps at that time: '
            ) + ", ".join(map(repr, names[:_STEPS_SHOWN]))
        _log.warning(
            "the lease of engine %s had expired, and is renewed after %.1f s (lease: %g s)%s",
            *(host.id, self._link.local_time() - self._renewed_at, self.lease_s, advice),
        )

    def _note_renewal(self, now: float) -> None:
        self._renewed_at = self._link.local_time()
        self._link.note_time(now)

    def _lease(self) -> Lease:
        host, registry = self._host, self._host.registry
        self._started_at = self._started_at or self._link.ordered(self._link.in_seconds(0))
        return Lease(
            *(host.id, self._started_at, self._link.in_seconds(self.lease_s), self.lease_s),
            *(self._process, registry.offered, sorted(registry.labels)),
            [[name, labels] for name, labels in registry.lacking.items()],
            host.offers,
        )

    async def give_up(self) -> None:
        """Delete the lease."""
        key = keys.lease(self._host.id)
        while (row := (await self._link.get([key]))[0]) is not None:
            await self._link.write(Write(key, row.stamp, self._link.stamp(), None))

    # --- the others ---

    def orphan_ranges(self, prefix: bytes = keys.OWNED) -> list[Range]:
        """Return the ranges of the rows under `prefix` whose engine has no lease."""
        held = sorted({prefix + keys.text(each) for each in (*self._holders, self._host.id)})
        starts, ends = [prefix, *map(keys.after, held)], [*held, keys.after(prefix)]
        return [Range(start, end, _RECOVERED) for start, end in zip(starts, ends, strict=True)]

    async def observe(self, rows: Sequence[Row], now: float) -> bool:
        """Take in all leases, and delete those of dead engines. Returns whether there were any."""
        leases = [(row, Lease.of(row.value)) for row in rows]
        dead = [(row, lease) for row, lease in leases if self._is_dead(lease, now)]
        self.peers = Peers(lease for row, lease in leases if (row, lease) not in dead)
        self._holders = [lease.engine for _, lease in leases]
        self._is_missing = self._host.id not in self._holders
        if self._is_missing:
            self._host.renew_soon()
        for row, lease in dead:
            write = Write(row.key, row.stamp, self._link.stamp(), None)
            if await self._link.write(write, patient=True):
                self._holders.remove(lease.engine)
                _log.warning("engine %s is gone: its work is taken over", lease.engine)
        return bool(dead)

    def _is_dead(self, lease: Lease, now: float) -> bool:
        if lease.engine == self._host.id:
            return False
        if self._process is not None and lease.process and processes.is_gone(lease.process):
            return True
        if lease.until > now or not self.is_current:
            return False
        if self._link.local_time() - self._created_at < _RECONNECT_S:
            return False  # a new engine cannot know whether an outage has just ended
        ended_at = self._outage_ended_at
        return ended_at is None or self._link.local_time() - ended_at >= lease.lease_s

    async def recover(self, rows: Sequence[Row]) -> bool:
        """Queue the jobs of these rows of ownership whose owner has no lease, or has forgotten
        them. Returns whether there were any.
        """
        host, link = self._host, self._link
        others = {keys.owned(each) for each in self._holders if each != host.id}
        owned = {
            row.key: unpack(row.value)[0]
            for row in rows
            if keys.with_next_text(row.key, keys.OWNED) not in others
        }
        lost = {key: job_id for key, job_id in owned.items() if not host.has_owned(key, job_id)}
        heads = await link.get([keys.head(job_id) for job_id in lost.values()], patient=True)
        writes = []
        for key, job in zip(lost, map(host.unreadable.job_of, heads), strict=True):
            owner = job.head.owner if job else None
            is_current = owner is not None and key.startswith(keys.owned(owner))
            if job and is_current and not host.has_owned(key, job.head.id):
                job.head.has_crashed = True
                job.enqueue(link.now())
                writes.append(link.write(job.write(link.stamp()), patient=True))
        return any(await asyncio.gather(*writes))

    async def recover_own(self) -> Idle:
        """Queue the jobs that this engine owns without having them in memory."""
        async for rows in self._link.scan(keys.under(keys.owned(self._host.id)), patient=True):
            await self.recover(rows)
        return Idle(self.lease_s, _IDLE_WITH_JOBS_S if self._host.runs else math.inf)
