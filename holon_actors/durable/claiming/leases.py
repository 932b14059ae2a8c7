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
    from holon_actors.durable.host.job_runner import JobRunner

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

    def __init__(self, runner: JobRunner, lease_s: float) -> None:
        self.peers = Peers()
        self.lease_s = lease_s
        self.finished_steps: set[str] = set()  # their names, since the last renewal
        self._runner = runner
        self._connection = runner.connection
        self._process = None if is_simulated(runner.connection.loop) else processes.this_process()
        self._row_version = ABSENT
        self._started_at: float | None = None
        self._created_at = self._renewed_at = runner.connection.local_time()
        self._outage_ended_at: float | None = None
        self._is_missing = False  # another engine has deleted the own lease
        self._holders: list[str] = []  # the engines that have a row, expired or not
        self._lock = asyncio.Lock()

    @property
    def is_current(self) -> bool:
        """True unless the renewal of the own lease is long overdue."""
        return self._connection.local_time() - self._renewed_at <= _OUTAGE * self.lease_s

    @property
    def is_held(self) -> bool:
        """False while other engines would take back a job that this one claims."""
        return (
            not self._is_missing and self._connection.local_time() - self._renewed_at < self.lease_s
        )

    def note_outage(self) -> None:
        """Note that an outage has just ended, so that the others get one lease to renew theirs."""
        self._outage_ended_at = self._connection.local_time()

    # --- the own lease ---

    async def renew(self, *, retry_config_errors: bool = True) -> float | Idle:
        """Write the lease. Returns the seconds until the next renewal."""
        connection = self._connection
        key = keys.lease(self._runner.id)
        async with self._lock:
            while True:
                if self._row_version == ABSENT:
                    (row,) = await connection.get([key], retry_config_errors=retry_config_errors)
                    self._row_version = ABSENT if row is None else row.stamp
                started = connection.local_time()
                write = Write(
                    key, self._row_version, connection.new_row_version(), self._lease().packed()
                )
                self._row_version = ABSENT  # unknown, until the write returns
                if await connection.write(write, retry_config_errors=retry_config_errors):
                    break
                self._warn_of_expiry()
            self.finished_steps.clear()
            if not self.is_current:
                self.note_outage()
            if not self.is_held:
                self._runner.poll_soon()
            self._row_version = write.stamp
            self._renewed_at = started
            self._is_missing = False
        delay_s = self.lease_s / _RENEWALS - (connection.local_time() - started)
        return Idle(delay_s, renewal=Renewal(key, self._note_renewal)) if delay_s > 0 else 0.0

    def _warn_of_expiry(self) -> None:
        runner = self._runner
        advice = ""
        in_flight = (call.name for run in runner.runs.values() for call in run.operations.steps)
        if names := sorted({*self.finished_steps, *in_flight}):
            advice = (
                "; if a step has held the GIL or blocked the event loop, give it"
                ' isolation="process", or set a longer `lease`. Steps at that time: '
            ) + ", ".join(map(repr, names[:_STEPS_SHOWN]))
        _log.warning(
            "the lease of engine %s had expired, and is renewed after %.1f s (lease: %g s)%s",
            runner.id,
            self._connection.local_time() - self._renewed_at,
            self.lease_s,
            advice,
        )

    def _note_renewal(self, now: float) -> None:
        self._renewed_at = self._connection.local_time()
        self._connection.note_time(now)

    def _lease(self) -> Lease:
        runner = self._runner
        registry = self._runner.registry
        self._started_at = self._started_at or self._connection.ordered(
            self._connection.in_seconds(0)
        )
        return Lease(
            engine=runner.id,
            started_at=self._started_at,
            until=self._connection.in_seconds(self.lease_s),
            lease_s=self.lease_s,
            process=self._process,
            flows=registry.flow_versions,
            labels=sorted(registry.labels),
            missing_labels=[[name, labels] for name, labels in registry.missing_labels.items()],
            capabilities=runner.capabilities,
        )

    async def release(self) -> None:
        """Delete the lease."""
        key = keys.lease(self._runner.id)
        while (row := (await self._connection.get([key]))[0]) is not None:
            await self._connection.write(
                Write(key, row.stamp, self._connection.new_row_version(), None)
            )

    # --- the others ---

    def orphan_ranges(self, prefix: bytes = keys.OWNED) -> list[Range]:
        """Return the ranges of the rows under `prefix` whose engine has no lease."""
        held = sorted({prefix + keys.text(each) for each in (*self._holders, self._runner.id)})
        starts = [prefix, *map(keys.after, held)]
        ends = [*held, keys.after(prefix)]
        return [Range(start, end, _RECOVERED) for start, end in zip(starts, ends, strict=True)]

    async def observe(self, rows: Sequence[Row], now: float) -> bool:
        """Take in all leases, and delete those of dead engines. Returns whether there were any."""
        leases = [(row, Lease.of(row.value)) for row in rows]
        dead = [(row, lease) for row, lease in leases if self._is_dead(lease, now)]
        self.peers = Peers(lease for row, lease in leases if (row, lease) not in dead)
        self._holders = [lease.engine for _, lease in leases]
        self._is_missing = self._runner.id not in self._holders
        if self._is_missing:
            self._runner.renew_soon()
        for row, lease in dead:
            write = Write(row.key, row.stamp, self._connection.new_row_version(), None)
            if await self._connection.write(write, retry_config_errors=True):
                self._holders.remove(lease.engine)
                _log.warning("engine %s is gone: its work is taken over", lease.engine)
        return bool(dead)

    def _is_dead(self, lease: Lease, now: float) -> bool:
        if lease.engine == self._runner.id:
            return False
        if self._process is not None and lease.process and processes.is_gone(lease.process):
            return True
        if lease.until > now or not self.is_current:
            return False
        if self._connection.local_time() - self._created_at < _RECONNECT_S:
            return False  # a new engine cannot know whether an outage has just ended
        ended_at = self._outage_ended_at
        return ended_at is None or self._connection.local_time() - ended_at >= lease.lease_s

    async def recover(self, rows: Sequence[Row]) -> bool:
        """Queue the jobs of these rows of ownership whose owner has no lease, or has forgotten
        them. Returns whether there were any.
        """
        runner = self._runner
        connection = self._connection
        others = {keys.owned(each) for each in self._holders if each != runner.id}
        owned = {
            row.key: unpack(row.value)[0]
            for row in rows
            if keys.with_next_text(row.key, keys.OWNED) not in others
        }
        lost = {key: job_id for key, job_id in owned.items() if not runner.has_owned(key, job_id)}
        heads = await connection.get(
            [keys.head(job_id) for job_id in lost.values()], retry_config_errors=True
        )
        writes = []
        for key, job in zip(lost, map(runner.unreadable.job_of, heads), strict=True):
            owner = job.head.owner if job else None
            is_current = owner is not None and key.startswith(keys.owned(owner))
            if job and is_current and not runner.has_owned(key, job.head.id):
                job.head.has_crashed = True
                job.enqueue(connection.now())
                writes.append(
                    connection.write(
                        job.write(connection.new_row_version()), retry_config_errors=True
                    )
                )
        return any(await asyncio.gather(*writes))

    async def recover_own(self) -> Idle:
        """Queue the jobs that this engine owns without having them in memory."""
        async for rows in self._connection.scan(
            keys.under(keys.owned(self._runner.id)), retry_config_errors=True
        ):
            await self.recover(rows)
        return Idle(self.lease_s, _IDLE_WITH_JOBS_S if self._runner.runs else math.inf)
