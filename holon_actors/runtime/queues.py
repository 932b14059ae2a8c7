"""The queues in which executions wait: for a slot of the engine, and for the limits of their flows.

The rank of a job is its time of arrival, minus `ageing_s` for each level of priority. One level
therefore counts as much as `ageing_s` seconds of waiting, and a steady stream of urgent jobs can
delay a less urgent one only for a limited time. The ranks of two jobs never change relative to each
other, so ageing costs nothing.
"""

from __future__ import annotations

import heapq
from collections import OrderedDict, deque
from collections.abc import Callable
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, TypeVar

if TYPE_CHECKING:
    from holon_actors.flows.stages import Limit


# An execution that waits at a stage keeps a task, and maybe a thread. While this many do, others
# that have the stage ahead of them do not start.
STAGE_LINE_MAX = 128

_STALE_MIN = 64  # number of withdrawn entries below which the heap is not rebuilt


# Decides who may run a flow that has a `max_concurrency`. Pure: no clock, no event loop.
#
# Each limit has a gate with that many permits, and one line for all who wait: executions of the
# flow itself, which have not started, and executions that have reached it as a stage.


class Limits(NamedTuple):
    """The limits that concern an execution."""

    own: tuple[Limit, ...]  # it needs their permits to start, in this order
    of_stages: tuple[Limit, ...]


class Limited(Protocol):
    """The fields that the gates use of a job."""

    rank: tuple[float, int] | None
    waiting: bool
    nested: bool
    limits: Limits | None
    permits: tuple[Permit, ...]  # those that it has, and the one that it waits for
    parked: bool  # it waits here, and not in the queue


L = TypeVar("L", bound=Limited)


class Permit:
    """The right to run a flow, or a place in the line for it. It is free again when all its users
    have released it: a thread that goes on after a timeout is one of them.
    """

    __slots__ = ("_gate", "_users", "is_granted", "on_granted")

    def __init__(self) -> None:
        self._gate: _Gate | None = None
        self._users = 1
        self.is_granted = False
        self.on_granted: Callable[[], object] | None = None  # called if it had to wait

    def retain(self) -> None:
        """Add a user."""
        self._users += 1

    def release(self) -> None:
        """Remove a user. The last one frees the permit, or leaves the line."""
        self._users -= 1
        if not self._users and self._gate is not None:
            gate, self._gate = self._gate, None  # a task that the flow left may retain it again
            gate.leave(self)


class _Gate:
    """Invariant: nobody is in the line while a permit is free."""

    __slots__ = ("_changed", "_line", "at_stage", "backlog", "free", "limit")

    def __init__(self, limit: Limit, changed: Callable[[_Gate], None]) -> None:
        self.limit = limit
        self.free = limit.most
        self._line: OrderedDict[Permit, bool] = OrderedDict()  # True for a wait at a stage
        self.at_stage = 0
        self.backlog: list[tuple[tuple[float, int], Any]] = []  # a heap; see STAGE_LINE_MAX
        self._changed = changed

    def enter(self, permit: Permit, *, at_stage: bool) -> None:
        permit._gate = self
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


class Gates(Generic[L]):
    """The gates of one engine. A job that may start again returns to its place in `queue`, and
    `on_return` is called.
    """

    __slots__ = ("_gates", "_queue", "on_return", "parked")

    def __init__(self, queue: ExecutionQueue[L]) -> None:
        self._queue = queue
        self._gates: dict[Limit, _Gate] = {}  # those that are in use
        self.parked = 0  # jobs that wait here to start
        self.on_return: Callable[[], object] = lambda: None

    def request(self, permit: Permit, limit: Limit, *, at_stage: bool = True) -> bool:
        """Grant a permit and return True, or put it into the line."""
        if permit._users:  # else its caller has given up meanwhile
            gate = self._gates.get(limit)
            if gate is None:
                gate = self._gates[limit] = _Gate(limit, self._on_changed)
            gate.enter(permit, at_stage=at_stage)
        return permit.is_granted

    def is_full(self, limits: Limits) -> bool:
        """Return whether a new job with these limits would have to wait for one of them."""
        gates = (self._gates.get(limit) for limit in (*limits.own, *limits.of_stages))
        return any(gate is not None and not gate.free for gate in gates)

    def park(self, job: L) -> bool:
        """Return False if a job has all it needs to start. Otherwise it has to wait here, and must
        not be in the queue.
        """
        assert job.limits is not None
        assert job.rank is not None
        for limit in () if job.nested else job.limits.of_stages:
            gate = self._gates.get(limit)
            if gate is not None and gate.at_stage >= STAGE_LINE_MAX:
                heappush(gate.backlog, (job.rank, job))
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

    def _on_changed(self, gate: _Gate) -> None:
        # A job that returns may never reach the stage, so all return once nobody waits there.
        room = STAGE_LINE_MAX - gate.at_stage if gate.at_stage else len(gate.backlog)
        while room > 0 and gate.backlog:
            _, job = heappop(gate.backlog)
            if job.parked:
                self._return(job)
                room -= 1
        if gate.free == gate.limit.most:
            del self._gates[gate.limit]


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
