"""Claims the jobs that rows of the queue or of a lane name, and removes rows that are outdated."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import NamedTuple

from holon_actors.durable.claiming.capacity import Capacity
from holon_actors.durable.claiming.limits import Limits
from holon_actors.durable.claiming.owned_jobs import Claim
from holon_actors.durable.claiming.slots import Release
from holon_actors.durable.client import Unreadable
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.replay import Limit
from holon_actors.durable.rows import JobRows, keys, notice_for, unpack
from holon_actors.storage.store import Row, Write

__all__ = ["Chosen", "ReadyJob", "ReadyJobs"]


class ReadyJob(NamedTuple):
    """A job as a row of the queue or of a lane names it."""

    id: str
    nonce: bytes
    row_key: bytes
    row_version: int | None  # None if this engine has just written the row
    admitted_by: tuple[str, str] | None = None  # the flow and the key, if it has not been claimed

    @classmethod
    def of(cls, row: Row) -> ReadyJob:
        """Return the job in a row of the queue."""
        job_id, nonce, _, *queue = unpack(row.value)
        return cls(job_id, nonce, row.key, row.stamp, (queue[0], queue[1]) if queue else None)

    @property
    def place(self) -> bytes | None:
        """The key of the place that its admission has written."""
        return self.admitted_by and keys.places(*self.admitted_by) + self.nonce


class Chosen(NamedTuple):
    """A job to claim."""

    job: ReadyJob
    slot: tuple[Limit, Release] | None = None  # that is reserved for it
    needs_free_slot: bool = False


class ReadyJobs:
    """Passes jobs to `claim` if their own rows agree."""

    def __init__(
        self,
        connection: StoreConnection,
        capacity: Capacity,
        limits: Limits,
        unreadable: Unreadable,
        claim: Claim,
    ) -> None:
        self._connection = connection
        self._capacity = capacity
        self._limits = limits
        self._unreadable = unreadable
        self._claim = claim

    async def claim_all(self, chosen: Sequence[Chosen]) -> None:
        """Claim jobs. It returns after the commit, or the next poll would find them again."""
        places = [place for each in chosen if (place := each.job.place) is not None]
        wanted = [keys.head(each.job.id) for each in chosen] + places
        rows = await self._connection.get(wanted, retry_config_errors=True)
        held_places = {row.key for row in rows[len(chosen) :] if row is not None}
        writes = []
        for each, row in zip(chosen, rows, strict=False):
            job = self._unreadable.job_of(row)
            claimed = None
            if each.slot is not None:
                self._limits.reserve(each.job.id, *each.slot)
            if job is not None and _is_ready(job, each.job, held_places):
                claimed = self._claim_one(job, each)
                writes.append(claimed)
            elif job is not None or row is None:
                writes.append(self._remove(each.job, job))
            if each.slot is not None and claimed is None:
                self._limits.free_reserved(each.job.id)
        # Unlike `gather`, a cancelled poll cancels no claim.
        for write in reversed(writes):
            if write is not None and not write.done():
                await asyncio.wait([write])

    def _claim_one(self, job: JobRows, chosen: Chosen) -> asyncio.Future[bool] | None:
        capacity = self._capacity
        if chosen.needs_free_slot and capacity.free_slots <= 0:
            return None
        if capacity.suspended.holds_back(job.head):
            return None
        if job.head.stopping and not capacity.takes_stopping_jobs:
            return None
        job.put(chosen.job.row_key, None)
        return self._claim(job)

    def _remove(self, ready: ReadyJob, job: JobRows | None) -> asyncio.Future[bool] | None:
        """Remove a row that the job's own writes know nothing of. An admission may follow the
        cancellation of its job, and an engine of 0.2.0 knows only the queue itself.
        """
        connection = self._connection
        if ready.row_version is None or not (ready.admitted_by or ready.row_key[:1] != keys.QUEUE):
            return None
        version = connection.new_row_version()
        write = Write(ready.row_key, ready.row_version, version, None)
        if ready.admitted_by is not None and ready.place is not None:
            notice = notice_for(*ready.admitted_by, version)
            if job is None or job.head.nonce != ready.nonce:
                write = write._replace(puts=[notice], deletes=[ready.place])
            elif job.head.needs_place and job.head.ready_at is None:
                for key, value in ((ready.row_key, None), (ready.place, None), notice):
                    job.put(key, value)
                write = job.write(version)
        return connection.write(write, retry_config_errors=True)


def _is_ready(job: JobRows, ready: ReadyJob, held_places: set[bytes]) -> bool:
    head = job.head
    if head.nonce != ready.nonce:
        return False
    if ready.row_key[:1] == keys.LANES:
        return head.held_by is not None
    if ready.row_key[:1] == keys.IN_PROGRESS and not head.is_in_progress:
        return False
    return head.ready_at is not None and (not head.needs_place or ready.place in held_places)
