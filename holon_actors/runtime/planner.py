"""Decides what runs next, without actors, clocks or threads.

The planner owns the queue and the leases. `plan` grants leases to waiting jobs, as far as free
slots, the rate limit and the resource limits allow. The scheduler gives each lease to an executor,
and `finish` is called when the lease has ended.

A lease can hold a *slice*: several jobs with the same isolation, which run in the same slot in
turn. With a lease per job, short flows would spend most of their time in hand-overs. Slices grow
only while they end within `SLICE_S`. An executor returns the remaining jobs after `SLICE_S`, and
`reclaim` takes back the jobs behind a slow job. Jobs that are expected to be *quick* share a slice
even while other slots are free: waking a thread for each would take longer than they do.
"""

from __future__ import annotations

import heapq
import math
from collections import OrderedDict, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Any, Generic, Literal, NamedTuple, Protocol, TypeVar

from holon_actors.runtime.errors import EngineOverloaded
from holon_actors.runtime.rate_limit import TokenBucket

if TYPE_CHECKING:
    from holon_actors.flows.stages import Limit


# An execution that waits at a stage keeps a task, and maybe a thread. While this many do, others
# that have the stage ahead of them do not start.
STAGE_LINE_MAX = 128

_STALE_MIN = 64  # number of withdrawn entries below which the heap is not rebuilt


H = TypeVar("H")

LeaseState = Literal["running", "abandoned", "waiting"]

SLICE_S = 0.002  # the time for one slice; an urgent job may have to wait this long
_SLICE_MAX = 128
_QUICK_S = 0.0002
_QUICK_RUNS = 16
_SLICED = frozenset({"inline", "thread", "process"})

_MEMORY_S = 10.0  # time constant of the exponential decay
_SHORTEST_S = 0.01
_LONGEST_S = 60.0
_UNKNOWN_S = 1.0  # the result before anything has finished


# Decides who may run a flow that has a `max_concurrency`.
#
# Each limit has a pool with that many permits, and one line for all who wait: executions of
# the flow itself, which have not started, and executions that have reached it as a stage.


class ExecutionLimits(NamedTuple):
    """The limits that concern an execution."""

    own: tuple[Limit, ...]  # it needs their permits to start, in this order
    of_stages: tuple[Limit, ...]


class Limited(Protocol):
    """The fields that the concurrency limits use of a job."""

    rank: tuple[float, int] | None
    waiting: bool
    nested: bool
    limits: ExecutionLimits | None
    permits: tuple[Permit, ...]  # those that it has, and the one that it waits for
    parked: bool  # it waits here, and not in the queue


L = TypeVar("L", bound=Limited)


class Permit:
    """The right to run a flow, or a place in the line for it. It is free again when all its users
    have released it: a thread that goes on after a timeout is one of them.
    """

    __slots__ = ("_pool", "_users", "is_granted", "on_granted")

    def __init__(self) -> None:
        self._pool: _PermitPool | None = None
        self._users = 1
        self.is_granted = False
        self.on_granted: Callable[[], object] | None = None  # called if it had to wait

    def retain(self) -> None:
        """Add a user."""
        self._users += 1

    def release(self) -> None:
        """Remove a user. The last one frees the permit, or leaves the line."""
        self._users -= 1
        if not self._users and self._pool is not None:
            pool, self._pool = self._pool, None  # a task that the flow left may retain it again
            pool.leave(self)


class _PermitPool:
    """Invariant: the line is empty while a permit is free."""

    __slots__ = ("_changed", "_line", "at_stage", "backlog", "free", "limit")

    def __init__(self, limit: Limit, changed: Callable[[_PermitPool], None]) -> None:
        self.limit = limit
        self.free = limit.most
        self._line: OrderedDict[Permit, bool] = OrderedDict()  # True for a wait at a stage
        self.at_stage = 0
        self.backlog: list[tuple[tuple[float, int], Any]] = []  # a heap; see STAGE_LINE_MAX
        self._changed = changed

    def enter(self, permit: Permit, *, at_stage: bool) -> None:
        permit._pool = self
        if self.free:
            self.free -= 1
            permit.is_granted = True
        else:
            self._line[permit] = at_stage
            self.at_stage += at_stage

    def leave(self, permit: Permit) -> None:
        if not permit.is_granted:
            self.at_stage -= self._line.pop(permit)
        elif not self._line:
            self.free += 1
        else:
            first, at_stage = self._line.popitem(last=False)
            self.at_stage -= at_stage
            first.is_granted = True
            assert first.on_granted is not None
            first.on_granted()
        self._changed(self)


class PermitPools(Generic[L]):
    """The permit pools of one engine. A job that may start again returns to its place in
    `queue`, and `on_return` is called.
    """

    __slots__ = ("_pools", "_queue", "on_return", "parked")

    def __init__(self, queue: ExecutionQueue[L]) -> None:
        self._queue = queue
        self._pools: dict[Limit, _PermitPool] = {}  # those that are in use
        self.parked = 0  # jobs that wait here to start
        self.on_return: Callable[[], object] = lambda: None

    def request(self, permit: Permit, limit: Limit, *, at_stage: bool = True) -> bool:
        """Grant a permit and return True, or put it into the line."""
        if permit._users:  # else its caller has given up meanwhile
            pool = self._pools.get(limit)
            if pool is None:
                pool = self._pools[limit] = _PermitPool(limit, self._on_changed)
            pool.enter(permit, at_stage=at_stage)
        return permit.is_granted

    def is_full(self, limits: ExecutionLimits) -> bool:
        """Return whether a new job with these limits would have to wait for one of them."""
        pools = (self._pools.get(limit) for limit in (*limits.own, *limits.of_stages))
        return any(pool is not None and not pool.free for pool in pools)

    def park(self, job: L) -> bool:
        """Return False if a job has all it needs to start. Otherwise it has to wait here, and must
        not be in the queue.
        """
        assert job.limits is not None
        assert job.rank is not None
        for limit in () if job.nested else job.limits.of_stages:
            pool = self._pools.get(limit)
            if pool is not None and pool.at_stage >= STAGE_LINE_MAX:
                heappush(pool.backlog, (job.rank, job))
                return self._park(job)
        for limit in job.limits.own[len(job.permits) :]:
            permit = Permit()
            permit.on_granted = lambda: self._return(job)
            job.permits = (*job.permits, permit)
            if not self.request(permit, limit, at_stage=False):
                return self._park(job)
        return False

    def withdraw(self, job: L) -> None:
        """Forget a job that will not start."""
        self.parked -= job.parked
        job.parked = False
        permits, job.permits = job.permits, ()
        for permit in reversed(permits):
            permit.release()

    def _park(self, job: L) -> bool:
        job.parked = True
        self.parked += 1
        return True

    def _return(self, job: L) -> None:
        job.parked = False
        self.parked -= 1
        self._queue.put_back(job)
        self.on_return()

    def _on_changed(self, pool: _PermitPool) -> None:
        # A job that returns may never reach the stage, so all return once no job waits there.
        capacity = STAGE_LINE_MAX - pool.at_stage if pool.at_stage else len(pool.backlog)
        while capacity > 0 and pool.backlog:
            _, job = heappop(pool.backlog)
            if job.parked:
                self._return(job)
                capacity -= 1
        if pool.free == pool.limit.most:
            del self._pools[pool.limit]


# The queue in which executions wait for a slot of the engine.
#
# The rank of a job is its time of arrival, minus `ageing_s` for each level of priority. One level
# therefore counts as much as `ageing_s` seconds of waiting, and a steady stream of urgent jobs can
# delay a less urgent one only for a limited time. The ranks of two jobs never change relative to
# each other, so ageing costs nothing.


class Queueable(Protocol):
    """The fields that the queue keeps on each job."""

    rank: tuple[float, int] | None  # the job's position, kept for `put_back`
    waiting: bool  # True while the job is in the queue


Q = TypeVar("Q", bound=Queueable)


class ExecutionQueue(Generic[Q]):
    """The waiting jobs.

    Jobs of normal priority arrive in the order of their rank, so they are kept in a deque
    (`_fifo`). All other jobs, with another priority or put back, are on a heap. The next job is the
    lower of the first two ranks.

    Invariant: `len(queue)` is the number of entries in deque and heap whose job is waiting.
    """

    __slots__ = ("_ageing_s", "_fifo", "_heap", "_live", "_sequence")

    def __init__(self, ageing_s: float) -> None:
        self._ageing_s = ageing_s
        self._fifo: deque[Q] = deque()
        self._heap: list[tuple[tuple[float, int], Q]] = []
        self._sequence = 0
        self._live = 0

    def __len__(self) -> int:
        return self._live

    def push(self, job: Q, level: int, now: float) -> None:
        """Add a job that arrived at `now`. A higher `level` starts earlier."""
        assert not job.waiting
        self._sequence += 1
        job.rank = rank = (now - level * self._ageing_s, self._sequence)
        job.waiting = True
        self._live += 1
        fifo = self._fifo
        if level == 0 and (not fifo or rank > _rank(fifo[-1])):
            fifo.append(job)
        else:
            heapq.heappush(self._heap, (rank, job))

    def give_rank(self, job: Q, level: int, now: float) -> None:
        """Give a job its position without adding it. `put_back` adds it there."""
        self._sequence += 1
        job.rank = (now - level * self._ageing_s, self._sequence)

    def put_back(self, job: Q) -> None:
        """Return a job that has not started to its former position."""
        assert not job.waiting
        job.waiting = True
        self._live += 1
        heapq.heappush(self._heap, (_rank(job), job))

    def peek(self) -> Q | None:
        """Return the next job without removing it."""
        fifo, heap = self._fifo, self._heap
        while heap and not heap[0][1].waiting:
            heapq.heappop(heap)
        while fifo and not fifo[0].waiting:
            fifo.popleft()
        if heap and (not fifo or heap[0][0] < _rank(fifo[0])):
            return heap[0][1]
        return fifo[0] if fifo else None

    def pop(self) -> Q | None:
        """Remove and return the next job."""
        job = self.peek()
        if job is None:
            return None
        if self._fifo and self._fifo[0] is job:
            self._fifo.popleft()
        else:
            heapq.heappop(self._heap)
        job.waiting = False
        self._live -= 1
        return job

    def withdraw(self, job: Q) -> bool:
        """Remove a job. Returns False if it was not in the queue."""
        if not job.waiting:
            return False
        job.waiting = False
        self._live -= 1
        # The entry stays until it comes first, or until more entries are withdrawn than waiting.
        if len(self._heap) + len(self._fifo) > 2 * self._live + _STALE_MIN:
            self._heap = [entry for entry in self._heap if entry[1].waiting]
            heapq.heapify(self._heap)
            self._fifo = deque(job for job in self._fifo if job.waiting)
        return True


def _rank(job: Queueable) -> tuple[float, int]:
    assert job.rank is not None
    return job.rank


# Leases for the slots of an engine. The table of leases is the only record of what is running.
#
# No separate counter exists that could disagree with the table. A lease names its executor and its
# start. Each lease is released exactly once; a second release is a bug and raises `LeaseNotHeld`.


class LeaseNotHeld(AssertionError):
    """A lease was released or suspended while it was not held. This is a bug in the runtime."""


@dataclass(slots=True, eq=False)
class SlotLease(Generic[H]):
    """The right to occupy a slot, with the jobs that an executor runs there in turn."""

    number: int
    isolation: str
    jobs: deque[H]  # the jobs that have not started
    granted_at: float  # loop time
    since: float  # start of the current job, in loop time
    owner: H | None = None  # the current job
    executor: object = None  # the executor that runs the jobs
    state: LeaseState = "running"
    permits: tuple[Permit, ...] = ()  # of its only job, if that has a limit
    offloads: int = 0  # stages in threads and processes that have not ended; they keep the slot
    ended: int | None = None  # the number of jobs, once the lease waits for those stages only
    worked_s: float | None = None  # of its thread, without the waits to hand it over and back


@dataclass(slots=True)
class LeaseTable(Generic[H]):
    """The leases of an engine, in the order of their grants.

    Only `resume` may exceed `limit`: a waiting parent takes its slot back when the last child ends,
    just before the child's slot is released.
    """

    limit: int
    _held: dict[int, SlotLease[H]] = field(default_factory=dict)
    _granted: int = 0

    def __len__(self) -> int:
        return len(self._held)

    def __iter__(self) -> Iterator[SlotLease[H]]:
        return iter(self._held.values())

    def __contains__(self, lease: SlotLease[H]) -> bool:
        return lease.number in self._held

    @property
    def free(self) -> int:
        """The number of leases that can be granted now."""
        return max(self.limit - len(self._held), 0)

    def grant(self, isolation: str, jobs: deque[H], now: float) -> SlotLease[H]:
        """Occupy a free slot."""
        assert len(self._held) < self.limit
        self._granted += 1
        lease = SlotLease(self._granted, isolation, jobs, now, now)
        self._held[lease.number] = lease
        return lease

    def grant_suspended(self, isolation: str, jobs: deque[H], now: float) -> SlotLease[H]:
        """Return a lease that has no slot yet. `resume` gives it one."""
        self._granted += 1
        return SlotLease(self._granted, isolation, jobs, now, now, state="waiting")

    def release(self, lease: SlotLease[H]) -> None:
        """Free the slot. Raises `LeaseNotHeld` if it was freed before."""
        if self._held.pop(lease.number, None) is None:
            raise LeaseNotHeld(f"lease {lease.number} is not held")

    def suspend(self, lease: SlotLease[H]) -> None:
        """Free the slot while its job waits for other jobs. Raises `LeaseNotHeld`."""
        self.release(lease)
        lease.state = "waiting"

    def resume(self, lease: SlotLease[H]) -> None:
        """Occupy a slot again for a suspended lease."""
        if lease.state != "waiting":
            raise LeaseNotHeld(f"lease {lease.number} was not suspended")
        lease.state = "running"
        self._held[lease.number] = lease


class Job(Limited, Protocol):
    """The properties of an execution that the planner needs."""

    isolation: str
    deadline: float | None  # loop time
    nested: bool  # submitted by a job that waits for it: it needs its own lease
    is_quick: bool  # it runs in a thread, and the last runs of its flow took next to no time

    def done(self) -> bool:
        """Return whether its caller has the outcome."""
        ...


J = TypeVar("J", bound=Job)


@dataclass(slots=True)
class Plan(Generic[J]):
    """The decisions of one call of `plan`."""

    grants: list[SlotLease[J]] = field(default_factory=list)
    expired: list[J] = field(default_factory=list)  # their deadline passed before they started
    # The limit that keeps jobs waiting although a slot is free.
    held_by: Literal["rate", "admission"] | None = None
    wait_s: float | None = None  # for held_by="rate": seconds until the next plan


class Planner(Generic[J]):
    """The queue and the leases of one engine."""

    __slots__ = (
        "_bucket",
        "_completion_rate",
        "_queue_size",
        "_slice_limit",
        "leases",
        "paused",
        "permit_pools",
        "queue",
    )

    def __init__(
        self,
        *,
        max_concurrency: int,
        queue_size: int,
        ageing_s: float,
        bucket: TokenBucket | None,
        now: float,
    ) -> None:
        self.queue: ExecutionQueue[J] = ExecutionQueue(ageing_s)
        self.permit_pools: PermitPools[J] = PermitPools(self.queue)
        self.paused = 0  # jobs that have started, and wait for a limit or a batch without a slot
        self.leases: LeaseTable[J] = LeaseTable(max_concurrency)
        self._queue_size = queue_size
        self._bucket = bucket
        self._completion_rate = CompletionRate(now)
        self._slice_limit = dict.fromkeys(_SLICED, 1)

    def check_capacity(self, now: float, limits: ExecutionLimits | None = None) -> None:
        """Raise `EngineOverloaded` if another job would have to wait, and the queue has no place
        for it. Jobs that wait for a limit or a batch take places too.
        """
        waiting, leases = len(self.queue), self.leases
        elsewhere = self.permit_pools.parked + self.paused
        if waiting + elsewhere + _SLICE_MAX * len(leases) < self._queue_size:
            return
        # Jobs behind another job of their slice have left the queue, but are still waiting. Jobs
        # that fit into free slots are in the queue only until the next plan.
        waiting += sum(len(lease.jobs) - (lease.owner is None) for lease in leases if lease.jobs)
        # A caller gets its outcome just before the slot and the permits are freed, and may submit
        # again in between.
        ending = [lease for lease in leases if _is_ending(lease)]
        unparked = min(sum(bool(lease.permits) for lease in ending), self.permit_pools.parked)
        free = leases.free + len(ending)
        waiting, elsewhere = waiting + unparked, elsewhere - unparked
        would_wait = waiting >= free or (limits is not None and self.permit_pools.is_full(limits))
        if would_wait and max(waiting - free, 0) + elsewhere >= self._queue_size:
            bucket = self._bucket
            raise EngineOverloaded(
                self._queue_size,
                self._completion_rate.retry_after_s(waiting + elsewhere, now),
                by_rate=bucket is not None and bucket.wait_s(now) > 0,
            )

    def push(self, job: J, level: int, now: float) -> None:
        """Let a job wait: for its limits if it has any, and then for a slot."""
        if job.limits is None:
            self.queue.push(job, level, now)
            return
        self.queue.give_rank(job, level, now)
        if not self.permit_pools.park(job):
            self.queue.put_back(job)

    def withdraw(self, job: J) -> None:
        """Remove a job that waits."""
        self.queue.withdraw(job)
        if job.limits is not None:
            self.permit_pools.withdraw(job)

    def plan(self, now: float, over_limit: bool) -> Plan[J]:
        """Decide which jobs start at `now`. `over_limit` is True if the process tree exceeds its
        limits.

        Over the limit, a job starts only if no other is running. With no job running, waiting could
        not lower the usage, and the engine would hang.
        """
        plan: Plan[J] = Plan()
        leases, queue, bucket = self.leases, self.queue, self._bucket
        while leases.free and (job := queue.peek()) is not None:
            if job.deadline is not None and job.deadline <= now:
                queue.pop()
                plan.expired.append(job)
                continue
            if job.limits is not None and self.permit_pools.park(job):
                queue.pop()
                continue
            if over_limit and len(leases):
                plan.held_by = "admission"
                break
            if bucket is not None and not bucket.take(now):
                plan.held_by = "rate"
                plan.wait_s = bucket.wait_s(now)
                break
            queue.pop()
            plan.grants.append(self._grant(job, now))
        return plan

    @property
    def is_open(self) -> bool:
        """True if a new job could start without a plan: there is a free slot, no job waits, and
        the starts are not limited.
        """
        return self._bucket is None and not len(self.queue) and self.leases.free > 0

    def _grant(self, job: J, now: float) -> SlotLease[J]:
        isolation = job.isolation
        jobs = deque((job,))
        if job.limits is not None:
            lease = self.leases.grant(isolation, jobs, now)
            lease.permits, job.permits = job.permits, ()
            return lease
        limit = 1 if job.nested else self._slice_limit.get(isolation, 1)
        if job.is_quick and not job.nested:
            self._fill(jobs, _SLICE_MAX, now)
        elif limit > 1:  # leave a share for the other free slots
            self._fill(jobs, min(limit, -(-(len(self.queue) + 1) // self.leases.free)), now)
        return self.leases.grant(isolation, jobs, now)

    def _fill(self, jobs: deque[J], limit: int, now: float) -> None:
        """Add the next jobs in the queue that are of the same kind as the first."""
        queue, bucket, first = self.queue, self._bucket, jobs[0]
        while len(jobs) < limit and (job := queue.peek()) is not None:
            if job.isolation != first.isolation or job.nested or job.limits is not None:
                break
            if first.is_quick and not job.is_quick:
                break
            if job.deadline is not None and job.deadline <= now:
                break
            if bucket is not None and not bucket.take(now):
                break
            queue.pop()
            jobs.append(job)

    def reclaim(self, lease: SlotLease[J]) -> None:
        """Return the jobs of a slice that have not started to the queue.

        A worker thread may take jobs from the same slice at the same time. Each job is popped only
        once.
        """
        jobs = lease.jobs
        while jobs:
            try:
                job = jobs.pop()
            except IndexError:  # the thread took the last job after the check
                break
            self.queue.put_back(job)
            if self._bucket is not None:
                self._bucket.give_back()

    def reclaim_overdue(self, now: float) -> bool:
        """Take back the jobs that wait behind a slow job. Returns True if there were any."""
        before = len(self.queue)
        for lease in self.leases:
            # Without an owner the executor has not started yet, so no job is slow.
            if lease.jobs and lease.owner is not None and now - lease.since > SLICE_S:
                self.reclaim(lease)
        return len(self.queue) > before

    @property
    def has_slices(self) -> bool:
        """True if a lease holds jobs that may have to wait behind a slow one."""
        return any(lease.jobs for lease in self.leases if lease.isolation in _SLICED)

    def finish(self, lease: SlotLease[J], ended: int, now: float) -> None:
        """End a lease after `ended` jobs: free its slot and return the remaining jobs to the queue.

        A lease whose job waits for nested executions holds no slot.
        """
        isolation = lease.isolation
        if isolation in _SLICED:
            took_s = now - lease.granted_at if lease.worked_s is None else lease.worked_s
            self._resize(isolation, took_s, ended, unfinished=len(lease.jobs))
        self.reclaim(lease)
        if lease.state != "waiting":
            self.leases.release(lease)
        for permit in lease.permits:
            permit.release()
        if ended:
            self._completion_rate.note(ended, now)

    def finish_single(self, lease: SlotLease[J], now: float) -> None:
        """End a lease that was granted without a plan, after its only job."""
        if lease.state != "waiting":
            self.leases.release(lease)
        self._completion_rate.note(1, now)

    def _resize(self, isolation: str, took_s: float, ended: int, unfinished: int) -> None:
        limit = self._slice_limit[isolation]
        if unfinished or took_s > 2 * SLICE_S:
            # As many as would have taken half of the time of a slice, which is 1 after a slow job.
            fitting = int(ended * SLICE_S / 2 / max(took_s, SLICE_S))
            self._slice_limit[isolation] = max(1, min(limit, fitting))
        elif took_s <= SLICE_S / 2:
            self._slice_limit[isolation] = min(limit * 2, _SLICE_MAX)


def _is_ending(lease: SlotLease[J]) -> bool:
    """Return whether the job of a lease is over, with all its threads and processes."""
    owner = lease.owner
    return owner is not None and owner.done() and lease.state == "running" and not lease.offloads


class Pace:
    """Whether the runs of a flow in a thread are quick. Threads write it, and the loop reads it."""

    __slots__ = ("_quick_runs",)

    def __init__(self) -> None:
        self._quick_runs = 0  # in a row

    @property
    def is_quick(self) -> bool:
        """True after many quick runs in a row, so that few jobs ever wait behind a slow one."""
        return self._quick_runs >= _QUICK_RUNS

    def note(self, took_s: float) -> None:
        """Count a run."""
        self._quick_runs = self._quick_runs + 1 if took_s < _QUICK_S else 0


class CompletionRate:
    """An exponentially decaying count of finished executions. Takes the time as an argument."""

    __slots__ = ("_at", "_level", "_since")

    def __init__(self, now: float) -> None:
        self._since = now
        self._at = now
        self._level = 0.0

    def note(self, count: int, now: float) -> None:
        """Add `count` finished executions."""
        self._level = self._faded(now) + count
        self._at = now

    def retry_after_s(self, waiting: int, now: float) -> float:
        """Return the seconds until a tenth of the queue, and at least one place, is expected to be
        free.

        A tenth leaves capacity for all callers that are rejected meanwhile. With one free place,
        most would find the queue full again.
        """
        level = self._faded(now)
        if level < 1e-3:
            return _UNKNOWN_S
        # Early on, the count covers less than the time constant: use the time really covered.
        covered_s = _MEMORY_S * (1 - math.exp(-max(now - self._since, 0.001) / _MEMORY_S))
        wait_s = max(waiting / 10, 1.0) * covered_s / level
        return min(max(wait_s, _SHORTEST_S), _LONGEST_S)

    def _faded(self, now: float) -> float:
        return self._level * math.exp(-max(now - self._at, 0.0) / _MEMORY_S)
