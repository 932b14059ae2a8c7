"""The limits of the steps of an engine: its own slots, and those of single flows."""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Hashable, Sequence
from dataclasses import dataclass, field
from functools import partial

from holon_actors.durable.claiming.crashed_steps import CrashedSlots, CrashedSteps
from holon_actors.durable.claiming.global_rate import GlobalRate
from holon_actors.durable.claiming.global_slots import GlobalSlots, HeldSlots
from holon_actors.durable.claiming.shared_limit import Grant, SharedLimit, Spawn
from holon_actors.durable.claiming.slots import Release, Slots
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.replay import Limit, Permit
from holon_actors.durable.rows import Head

__all__ = ["PATIENCE_S", "Limits"]

PATIENCE_S = 1.0  # for which a job waits for a limit in memory
_RECENT_MAX = 256


@dataclass(slots=True)
class _Usage:
    slots: Slots | SharedLimit | CrashedSlots
    waiting: int = 0
    waiting_since: float = 0.0  # without a break
    grants: deque[float] = field(default_factory=partial(deque, maxlen=_RECENT_MAX))  # their times


class Limits:
    """The slots of all limits. `of_engine` is that of the engine's `max_concurrency`.

    A slot can be reserved for a job that is claimed to use it. The job's next step takes it.
    """

    def __init__(
        self, connection: StoreConnection, engine: str, spawn: Spawn, max_concurrency: int
    ) -> None:
        self.of_engine = Limit("engine", max_concurrency, "")
        self.crashed = CrashedSteps(max_concurrency)
        self.by_name: dict[str, Limit] = {}  # those that a step has used
        self._connection = connection
        self._engine = engine
        self._spawn = spawn
        self._own_slots = Slots(max_concurrency)
        self._usage = {self.of_engine: _Usage(self._own_slots)}
        self._usage |= {limit: _Usage(each) for limit, each in self.crashed.slots().items()}
        self._held_slots = HeldSlots(connection, engine, spawn)
        self._reserved: dict[str, tuple[Limit, Release]] = {}  # by job

    # --- for steps ---

    def take_free_slot(self, job: Head) -> Release | None:
        """Take a slot of the engine if one is free, and return the function that frees it."""
        if self._reserved and (release := self._take_reserved(job, self.of_engine)):
            return release
        return self._own_slots.take_free()

    async def take_slot(self, job: Head) -> Release:
        """Wait for a slot of the engine."""
        return self.take_free_slot(job) or await self._own_slots.acquire(job.priority, job.queue)

    async def hold(self, permit: Permit, job: Head, priority: int) -> None:
        """Return when a permit holds a slot."""
        limit = self.by_name[permit.limit.name] = permit.limit
        permit.lock = permit.lock or asyncio.Lock()
        async with permit.lock:
            if permit.release is None:
                reserved = self._take_reserved(job, limit)
                permit.release = reserved or await self.acquire(limit, priority, job.queue)
                if permit.is_finished:
                    permit.free_slot()

    async def confirm(self, permits: Sequence[Permit]) -> bool:
        """Return whether a step may start now. It may not if another engine has taken one of its
        slots, while this one had no lease.
        """
        for permit in reversed(permits):  # a rate is last, and may have to wait again
            if isinstance(permit.release, Grant) and not await permit.release.confirm():
                return False
        return True

    async def acquire(self, limit: Limit, priority: int, queue: Hashable) -> Release:
        """Wait for a slot of any limit."""
        usage = self._usage_of(limit)
        if not usage.waiting:
            usage.waiting_since = self._connection.local_time()
        usage.waiting += 1
        try:
            release = await usage.slots.acquire(priority, queue)
        finally:
            usage.waiting -= 1
        usage.grants.append(self._connection.local_time())
        return release

    def _usage_of(self, limit: Limit) -> _Usage:
        if limit not in self._usage:
            self._usage[limit] = _Usage(self._new_slots(limit))
        return self._usage[limit]

    def _new_slots(self, limit: Limit) -> Slots | SharedLimit:
        if limit.rate is not None:
            return GlobalRate(self._connection, self._engine, limit, self._spawn)
        if limit.is_global:
            return GlobalSlots(self._connection, self._engine, limit, self._spawn, self._held_slots)
        return Slots(limit.size)

    # --- for claiming ---

    def spare_turns(self, limit: Limit) -> int:
        """Return how many more steps could wait for a limit, and expect a slot within
        `PATIENCE_S`. It is negative if too many wait.
        """
        usage = self._usage_of(limit)
        since = self._connection.local_time() - PATIENCE_S
        while usage.grants and usage.grants[0] < since:
            usage.grants.popleft()
        return len(usage.grants) - usage.waiting

    def is_slow(self, limit: Limit) -> bool:
        """Return whether a step that starts to wait for a limit is going to wait for long."""
        waited_s = self._connection.local_time() - self._usage_of(limit).waiting_since
        return waited_s >= PATIENCE_S and self.spare_turns(limit) < 0

    def reserve(self, job_id: str, limit: Limit, release: Release) -> None:
        """Keep a slot for the next step of a job."""
        self.free_reserved(job_id)
        self._reserved[job_id] = limit, release

    def free_reserved(self, job_id: str) -> None:
        """Free the slot of a job that has turned out not to need it now."""
        if self._reserved and (reserved := self._reserved.pop(job_id, None)) is not None:
            reserved[1]()

    def _take_reserved(self, job: Head, limit: Limit) -> Release | None:
        reserved = self._reserved.get(job.id)
        return self._reserved.pop(job.id)[1] if reserved and reserved[0] == limit else None
