"""Claims the queued jobs that an engine runs next, by priority and then by age."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from holon_actors.durable.claiming.capacity import Capacity
from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.owned_jobs import Claim, OwnedJobs
from holon_actors.durable.client import Unreadable
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import keys, unpack
from holon_actors.storage.store import Range, Row

__all__ = ["NextJobs", "QueueRead"]

_CLAIMS = 256  # in one poll


class QueueRead(NamedTuple):
    """What one poll reads of the queue: the first `limit` rows of each flow."""

    flows: list[str]
    limit: int

    @property
    def ranges(self) -> list[Range]:
        """A range for each flow."""
        return [keys.under(keys.queue(flow), self.limit) for flow in self.flows]


class NextJobs:
    """Passes the next jobs to `claim`, while the engine has free slots."""

    def __init__(
        self,
        connection: StoreConnection,
        registry: Registry,
        leases: Leases,
        capacity: Capacity,
        owned: OwnedJobs,
        unreadable: Unreadable,
        claim: Claim,
    ) -> None:
        self._connection = connection
        self._registry = registry
        self._leases = leases
        self._capacity = capacity
        self._owned = owned
        self._unreadable = unreadable
        self._claim = claim

    def plan_read(self) -> QueueRead:
        """Return what the next poll reads."""
        flows = [] if self._capacity.is_draining else self._registry.names(self._leases.peers)
        limit = min(max(self._capacity.free_slots, 1), _CLAIMS)
        return QueueRead(flows, limit + len(self._unreadable.keys))

    async def claim_next(self, read: QueueRead, rows_by_flow: Sequence[Sequence[Row]]) -> bool:
        """Claim jobs among the rows of a read. Returns whether to poll again at once."""
        capacity = self._capacity
        ready, is_cut_off = await self._in_order(read, rows_by_flow)
        for job_id in ready:
            if job_id in self._owned:  # and in the queue: it may have been taken over
                self._owned[job_id].confirm_ownership()
        unowned = [job_id for job_id in ready if job_id not in self._owned]
        chosen = [keys.head(job_id) for job_id in unowned[: max(capacity.free_slots, 0)]]
        capacity.has_backlog = is_cut_off or len(ready) > len(chosen)
        claims = []
        for row in await self._connection.get(chosen, retry_config_errors=True):
            job = self._unreadable.job_of(row)
            if job is None or job.head.ready_at is None or capacity.free_slots <= 0:
                continue
            if not job.head.stopping or capacity.takes_stopping_jobs:
                claims.append(self._claim(job))
        # Or the next poll would find these jobs again.
        await asyncio.gather(*(each for each in claims if each is not None))
        return (
            bool(chosen)
            and capacity.takes_stopping_jobs
            and capacity.has_backlog
            and capacity.free_slots > 0
        )

    async def _in_order(
        self, read: QueueRead, rows_by_flow: Sequence[Sequence[Row]]
    ) -> tuple[list[str], bool]:
        """Return the ids of the jobs that may run here, and whether the queue has more."""
        ranked: list[tuple[bytes, str]] = []
        is_cut_off = False
        for flow, rows in zip(read.flows, rows_by_flow, strict=True):
            if rows and not self._capacity.is_blocked(flow):
                found = await self._first_of_each_version(flow, rows, read.limit)
                ranked += found
                is_cut_off |= len(found) >= read.limit
        skipped = self._unreadable.keys
        job_ids = [job_id for _, job_id in sorted(ranked) if keys.head(job_id) not in skipped]
        return job_ids, is_cut_off

    async def _first_of_each_version(
        self, flow: str, rows: Sequence[Row], limit: int
    ) -> list[tuple[bytes, str]]:
        """Return the rank and the id of the first jobs of each version that this engine runs."""
        prefix = keys.queue(flow)
        found = []
        while rows:
            of_version = b""
            for row in rows:
                of_version = keys.with_next_text(row.key, prefix)
                version = of_version[len(prefix) :]
                if self._registry.flow_for(flow, version, self._leases.peers) is not None:
                    found.append((row.key[len(of_version) :], unpack(row.value)[0]))
            if len(rows) < limit:
                break
            further = Range(keys.after(of_version), keys.after(prefix), limit)
            (rows,) = (await self._connection.read([further], retry_config_errors=True)).rows
        return found
