"""Claims the queued jobs that are being stopped, whether or not the engine has free slots."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence

from holon_actors.durable.claiming.capacity import Capacity
from holon_actors.durable.claiming.leases import Leases
from holon_actors.durable.claiming.owned_jobs import Claim
from holon_actors.durable.client import Unreadable
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.replay import Registry
from holon_actors.durable.rows import keys, unpack
from holon_actors.storage.store import Range, Row, Write

__all__ = ["StoppingJobs"]

_PAGE = 256  # rows in one poll


class StoppingJobs:
    """Passes such jobs to `claim`. Their parents, or the steps that fill the engine, may wait for
    them.
    """

    def __init__(
        self,
        connection: StoreConnection,
        registry: Registry,
        leases: Leases,
        capacity: Capacity,
        unreadable: Unreadable,
        claim: Claim,
    ) -> None:
        self._connection = connection
        self._registry = registry
        self._leases = leases
        self._capacity = capacity
        self._unreadable = unreadable
        self._claim = claim
        self._start = keys.STOPPING  # behind the rows that are for other engines

    def next_range(self) -> Range:
        """Return the range that the next poll reads."""
        return Range(self._start, keys.after(keys.STOPPING), _PAGE)

    async def claim_all(self, rows: Sequence[Row]) -> bool:
        """Claim jobs among the rows of `next_range`. Returns whether to poll again at once."""
        if rows and not self._capacity.takes_stopping_jobs:
            return False
        is_full = len(rows) == _PAGE
        self._start = rows[-1].key + b"\x00" if is_full else keys.STOPPING
        own = {}
        for row in rows:
            job_id, flow, version = unpack(row.value)
            if self._registry.flow_for(flow, version, self._leases.peers) is not None:
                own[keys.head(job_id)] = row
        connection = self._connection
        writes = []
        heads = await connection.get(list(own), retry_config_errors=True)
        for row, head in zip(own.values(), heads, strict=True):
            job = self._unreadable.job_of(head)
            if job is not None and job.head.stopping and job.head.ready_at is not None:
                writes.append(self._claim(job) if self._capacity.takes_stopping_jobs else None)
            elif job is not None or head is None:  # an engine of 0.2.0 leaves the row behind
                deletion = Write(row.key, row.stamp, connection.new_row_version(), None)
                writes.append(connection.write(deletion, retry_config_errors=True))
        await asyncio.gather(*(each for each in writes if each is not None))
        return is_full
