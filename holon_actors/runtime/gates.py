"""Decides who may run a flow that has a `max_concurrency`. Pure: no clock, no event loop.

Each limit has a gate with that many permits, and one line for all who wait: executions of the flow
itself, which have not started, and executions that have reached it as a stage.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from heapq import heappop, heappush
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, Protocol, TypeVar

if TYPE_CHECKING:
    from holon_actors.flows.stages import Limit
    from holon_actors.runtime.execution_queue import ExecutionQueue

__all__ = ["Gates", "Limited", "Limits", "Permit"]

# An execution that waits at a stage keeps a task, and maybe a thread. While this many do, others
# that have the stage ahead of them do not start.
STAGE_LINE_MAX = 128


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


J = TypeVar("J", bound=Limited)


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


class Gates(Generic[J]):
    """The gates of one engine. A job that may start again returns to its place in `queue`, and
    `on_return` is called.
    """

    __slots__ = ("_gates", "_queue", "on_return", "parked")

    def __init__(self, queue: ExecutionQueue[J]) -> None:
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

    def park(self, job: J) -> bool:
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

    def withdraw(self, job: J) -> None:
        """Forget a job that will not start."""
        self.parked -= job.parked
        job.parked = False
        permits, job.permits = job.permits, ()
        for permit in reversed(permits):
            permit.release()

    def _park(self, job: J) -> bool:
        job.parked = True
        self.parked += 1
        return True

    def _return(self, job: J) -> None:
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
