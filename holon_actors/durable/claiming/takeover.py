"""Puts the jobs of dead engines back into the queue."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Sequence

from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.owned_jobs import OwnedJobs
from holon_actors.durable.client import Unreadable
from holon_actors.durable.connection import Idle, StoreConnection
from holon_actors.durable.rows import keys, unpack
from holon_actors.storage.store import Row

__all__ = ["Takeover"]

_IDLE_WITH_JOBS_S = 600.0  # as a job can be lost without a write


class Takeover:
    """Queues the jobs whose owner has no lease, and those that this engine has lost from memory."""

    def __init__(
        self, connection: StoreConnection, leases: Leases, owned: OwnedJobs, unreadable: Unreadable
    ) -> None:
        self._connection = connection
        self._leases = leases
        self._owned = owned
        self._unreadable = unreadable
        self._own_prefix = keys.owned(leases.engine_id)

    async def recover(self, rows: Sequence[Row]) -> bool:
        """Queue the lost jobs among these rows of ownership. Returns whether there were any."""
        connection = self._connection
        others = {keys.owned(each) for each in self._leases.holders} - {self._own_prefix}
        job_ids = {
            row.key: unpack(row.value)[0]
            for row in rows
            if keys.with_next_text(row.key, keys.OWNED) not in others
        }
        lost = {key: job_id for key, job_id in job_ids.items() if not self._runs_here(key, job_id)}
        wanted = [keys.head(job_id) for job_id in lost.values()]
        heads = await connection.get(wanted, retry_config_errors=True)
        writes = []
        for key, job in zip(lost, map(self._unreadable.job_of, heads), strict=True):
            owner = job.head.owner if job else None
            is_current = owner is not None and key.startswith(keys.owned(owner))
            if job and is_current and not self._runs_here(key, job.head.id):
                job.head.has_crashed = True
                job.enqueue(connection.now())
                write = job.write(connection.new_row_version())
                writes.append(connection.write(write, retry_config_errors=True))
        return any(await asyncio.gather(*writes))

    async def recover_own(self) -> Idle:
        """Queue the jobs that this engine owns without having them in memory."""
        own = keys.under(self._own_prefix)
        async for rows in self._connection.scan(own, retry_config_errors=True):
            await self.recover(rows)
        return Idle(self._leases.lease_s, _IDLE_WITH_JOBS_S if self._owned else math.inf)

    def _runs_here(self, ownership_key: bytes, job_id: str) -> bool:
        return job_id in self._owned and ownership_key.startswith(self._own_prefix)
