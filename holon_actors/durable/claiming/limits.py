"""The limits that the steps of one engine wait for.

A `Limit` is the engine's own `max_concurrency`, or a limit of one flow such as its
`max_concurrency` or `global_rate`. Each has *slots*, and taking one returns the function that frees
it. `JobLimits` creates the right kind of slots for each limit, from `slots` or `shared_limits`. It
also measures how quickly each limit grants slots, so that claiming takes no more jobs than can pass
soon.

A job that waits for over a second goes back to the store, unless it has more than 200 records.
`Reservations` then waits for a slot on its behalf, and the job is claimed only when it has one.

To *claim* a job is to take it from the store into this engine's memory. A `Permit` holds the slot
of one call. A *queue* is the jobs with the same flow and key, and the queues of one priority take
turns.

A step that waits for a limit has not started, so a crash does not count against it. A step that
awaits another job of its engine releases the engine's slot meanwhile.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

from holon_actors.durable.claiming.shared_limits import (
    GlobalRate,
    GlobalSlots,
    Grant,
    HeldSlots,
    SharedLimit,
    Spawn,
)
from holon_actors.durable.claiming.slots import CrashedSlots, CrashedSteps, Release, Slots
from holon_actors.durable.replay import Limit, Permit
from holon_actors.persistence.connection import BackgroundTasks, StoreConnection
from holon_actors.persistence.rows import Head

LIMIT_WAIT_S = 1.0  # A job waits this long for a limit in memory, before it goes back to the store.
_RECENT_MAX = 256  # The times of this many grants are kept for each limit.


@dataclass(slots=True)
class _Usage:
    """The slots of one limit, and how they have been used lately."""

    slots: Slots | SharedLimit | CrashedSlots
    waiting: int = 0  # How many calls of `JobLimits.acquire` wait for a slot.
    waiting_since: float = 0.0  # Since when some step has always been waiting.
    # The times at which the latest slots were granted.
    grants: deque[float] = field(default_factory=partial(deque, maxlen=_RECENT_MAX))


class JobLimits:
    """The slots of all limits. `of_engine` is that of the engine's `max_concurrency`.

    A slot can be reserved for a job that is claimed to use it. The job's next step takes it.
    """

    def __init__(
        self, connection: StoreConnection, engine: str, spawn: Spawn, max_concurrency: int
    ) -> None:
        self.of_engine = Limit("engine", max_concurrency, "")
        self.crashed = CrashedSteps(max_concurrency)
        self.by_name: dict[str, Limit] = {}  # The limits that any step has used on this engine.
        self._connection = connection
        self._engine = engine
        self._spawn = spawn
        self._own_slots = Slots(max_concurrency)
        self._usage = {self.of_engine: _Usage(self._own_slots)}
        self._usage |= {limit: _Usage(slots) for limit, slots in self.crashed.slots().items()}
        self._held_slots = HeldSlots(connection, engine, spawn)
        self._reserved: dict[str, tuple[Limit, Release]] = {}  # by job

    # --- for steps ---

    def take_free_slot(self, job: Head) -> Release | None:
        """Take a slot of the engine if one is free, and return the function that frees it."""
        if self._reserved:
            release = self._take_reserved(job, self.of_engine)
            if release is not None:
                return release
        return self._own_slots.take_free()

    def take_free_permit(self, limit: Limit) -> Permit | None:
        """Return a permit that holds a slot of a limit within this engine, if one is free."""
        usage = self._usage_of(limit)
        assert isinstance(usage.slots, Slots)
        release = usage.slots.take_free()
        if release is None:
            return None
        self.by_name[limit.name] = limit
        usage.grants.append(self._connection.local_time())
        return Permit(limit, release)

    async def take_slot(self, job: Head) -> Release:
        """Wait for a slot of the engine."""
        return self.take_free_slot(job) or await self._own_slots.acquire(job.priority, job.queue)

    async def hold(self, permit: Permit, job: Head, priority: int) -> None:
        """Wait until a permit holds a slot. Steps that share the permit take only one."""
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
        # The permit of a rate is the last in the list. It is confirmed first, because that may mean
        # waiting for a new start, during which another slot could be lost.
        for permit in reversed(permits):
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

    async def wait_for_granted(self, limit: Limit) -> None:
        """Return when each call of `acquire` that has been granted a slot has returned."""
        await self._usage_of(limit).slots.waiters.wait_for_served()

    def _usage_of(self, limit: Limit) -> _Usage:
        if limit not in self._usage:
            self._usage[limit] = _Usage(self._new_slots(limit))
        return self._usage[limit]

    def _new_slots(self, limit: Limit) -> Slots | SharedLimit:
        if limit.rate is not None:
            return GlobalRate(self._connection, self._engine, limit, self._spawn, self._own_slots)
        if limit.is_global:
            return GlobalSlots(self._connection, self._engine, limit, self._spawn, self._held_slots)
        return Slots(limit.size)

    # --- for claiming ---

    def spare_grants(self, limit: Limit, share: float = 1.0) -> int:
        """Return how many more steps could wait for a limit, and expect a slot within a
        `share` of `LIMIT_WAIT_S`. It is negative if too many wait.
        """
        return int(self.recent_grants(limit) * share) - self._usage_of(limit).waiting

    def recent_grants(self, limit: Limit) -> int:
        """Return how many slots of a limit this engine has got within `LIMIT_WAIT_S`."""
        usage = self._usage_of(limit)
        since = self._connection.local_time() - LIMIT_WAIT_S
        while usage.grants and usage.grants[0] < since:
            usage.grants.popleft()
        return len(usage.grants)

    def give_back(self, permit: Permit) -> None:
        """Free a slot that no step has used, so that its limit does not seem quicker than it is."""
        if permit.release is not None:
            grants = self._usage_of(permit.limit).grants
            if grants:
                grants.pop()
        permit.free_slot()

    def is_slow(self, limit: Limit) -> bool:
        """Return whether a step that starts to wait for a limit is going to wait for long."""
        waited_s = self._connection.local_time() - self._usage_of(limit).waiting_since
        return waited_s >= LIMIT_WAIT_S and self.spare_grants(limit) < 0

    def reserve(self, job_id: str, limit: Limit, release: Release) -> None:
        """Keep a slot for the next step of a job."""
        self.free_reserved(job_id)
        self._reserved[job_id] = limit, release

    def free_reserved(self, job_id: str) -> None:
        """Free the slot of a job that has turned out not to need it now."""
        if job_id in self._reserved:
            _, release = self._reserved.pop(job_id)
            release()

    def _take_reserved(self, job: Head, limit: Limit) -> Release | None:
        if job.id not in self._reserved:
            return None
        reserved_limit, release = self._reserved[job.id]
        if reserved_limit != limit:
            return None
        del self._reserved[job.id]
        return release


class Reservation(NamedTuple):
    """What a slot is wanted for."""

    limit: Limit
    priority: int
    queue: Hashable


@dataclass(eq=False, repr=False)
class Reservations:
    """Waits for slots on behalf of jobs that are still in the store. So such a job competes with
    the steps in memory, and is claimed only when it can start. `on_grant` is called for each slot.
    """

    _limits: JobLimits
    _tasks: BackgroundTasks
    _on_grant: Callable[[], None]
    _waiting: dict[Reservation, list[asyncio.Task[None]]] = field(default_factory=dict)
    _granted: dict[Reservation, list[Release]] = field(default_factory=dict)

    @property
    def is_idle(self) -> bool:
        """True if there is no reservation."""
        return not (self._waiting or self._granted)

    def count(self, limit: Limit) -> int:
        """Return the number of reservations for a limit, with or without a slot."""
        waiting = sum(len(tasks) for key, tasks in self._waiting.items() if key.limit == limit)
        granted = sum(len(slots) for key, slots in self._granted.items() if key.limit == limit)
        return waiting + granted

    def take_granted(self) -> dict[Reservation, list[Release]]:
        """Return the slots that were granted. The caller has to free each."""
        granted, self._granted = self._granted, {}
        return granted

    def set_wanted(self, counts: Mapping[Reservation, int]) -> None:
        """Wait for this number of slots for each reservation, and for no others. Waits that have
        started already keep their positions.
        """
        before, self._waiting = self._waiting, {}
        for reservation in {**before, **counts}:
            tasks = [task for task in before.get(reservation, ()) if not task.done()]
            wanted_count = counts.get(reservation, 0) - len(self._granted.get(reservation, ()))
            while len(tasks) > max(wanted_count, 0):
                tasks.pop().cancel()
            while len(tasks) < wanted_count:
                tasks.append(self._tasks.spawn(self._wait(reservation)))
            if tasks:
                self._waiting[reservation] = tasks

    async def _wait(self, reservation: Reservation) -> None:
        release = await self._limits.acquire(*reservation)
        self._granted.setdefault(reservation, []).append(release)
        self._on_grant()
