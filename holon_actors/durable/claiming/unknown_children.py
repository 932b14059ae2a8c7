"""Finds the flows of child jobs that no engine has registered.

An engine learns such a flow when it runs the parent. After a restart the parent may be waiting
outside of any memory, and has to be replayed for that.
"""

from __future__ import annotations

from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.owned_jobs import Claim
from holon_actors.durable.client import Unreadable
from holon_actors.durable.connection import Idle, StoreConnection
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import JobRows, keys, unpack
from holon_actors.storage.store import Range

__all__ = ["UnknownChildren"]

_EVERY_S = 2.0


class UnknownChildren:
    """Replays the parent of the first queued job of each flow that this engine does not know."""

    def __init__(
        self,
        connection: StoreConnection,
        registry: Registry,
        leases: Leases,
        unreadable: Unreadable,
        claim: Claim,
    ) -> None:
        self._connection = connection
        self._registry = registry
        self._leases = leases
        self._unreadable = unreadable
        self._claim = claim
        self._replayed: set[bytes] = set()  # the nonces of the parents of what is still queued

    def ranges(self) -> list[Range]:
        """Return the ranges of the first waiting jobs."""
        return [keys.under(prefix, 1) for prefix in (keys.QUEUE, keys.BACKLOGS, keys.LANES)]

    async def check(self) -> Idle:
        """Check the waiting jobs of each flow."""
        parents: set[bytes] = set()
        registered = [name for lease in self._leases.peers.leases for name, _ in lease.flows]
        known = {
            keys.text(name) for name in (*registered, *self._registry.names(self._leases.peers))
        }
        ranges = {each.start: each for each in self.ranges()}
        while ranges:
            snapshot = await self._connection.read([*ranges.values()], retry_config_errors=True)
            firsts = {
                prefix: rows[0] for prefix, rows in zip(ranges, snapshot.rows, strict=True) if rows
            }
            ranges = {}
            for prefix, row in firsts.items():
                of_flow = keys.with_next_text(row.key, prefix)
                ranges[prefix] = Range(keys.after(of_flow), keys.after(prefix), 1)
                is_known = of_flow[len(prefix) :] in known
                if not is_known and (parent := await self._parent_of(unpack(row.value)[0])):
                    parents.add(parent.head.nonce)
                    await self._replay(parent)
        self._replayed &= parents
        return Idle(_EVERY_S)

    async def _parent_of(self, job_id: str) -> JobRows | None:
        """Return the nearest job above one that this engine can run."""
        job = await self._job(job_id)
        while job is not None and job.head.parent is not None:
            parent_id, nonce = job.head.parent
            job = await self._job(parent_id)
            if job is None or job.head.nonce != nonce:
                break
            if self._registry.flow_of(job.head, self._leases.peers) is not None:
                return job
        return None

    async def _job(self, job_id: str) -> JobRows | None:
        (row,) = await self._connection.get([keys.head(job_id)], retry_config_errors=True)
        return self._unreadable.job_of(row)

    async def _replay(self, parent: JobRows) -> None:
        head = parent.head
        if head.status == "waiting" and head.owner is None and head.nonce not in self._replayed:
            claimed = self._claim(parent)
            if claimed is not None and await claimed:
                self._replayed.add(head.nonce)
