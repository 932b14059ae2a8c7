"""The state that the actors of one engine share: accepted work, executors and limits.

Failed actors are replaced, but the state stays. All calls come from the event loop.

An *execution* is one submitted run of a flow. Each running flow occupies one of the engine's
*slots*, and a *grant* is the right to run one or more executions in a slot (see `planner.py`). An
*executor* is the actor that runs the executions of a grant. The *isolation* of a grant says where
they run: inline, on the event loop, in a thread or in a process.
"""

from __future__ import annotations

import asyncio
import os
from collections import deque
from collections.abc import Callable, Hashable
from typing import TYPE_CHECKING, Any, Literal

from holon_actors.actors import ActorRef
from holon_actors.runtime.errors import ExecutorCrashed
from holon_actors.runtime.execution import Execution
from holon_actors.runtime.isolation.offloading import Offloader
from holon_actors.runtime.messages import AnyGrant, Wake
from holon_actors.runtime.processes.cancel_grace import CancelGraces
from holon_actors.runtime.processes.process_pool import FlowCodes, ProcessPools, ProcessSettings
from holon_actors.runtime.resources import AdmissionCheck, ResourceLimits
from holon_actors.runtime.threads import Completions, ExitingThreads, WorkerThread
from holon_actors.runtime.workload import Workload
from holon_actors.util.loops.loop_clock import precise_clock

if TYPE_CHECKING:
    from holon_actors.runtime.monitoring.engine_monitor import BlockingFlows
    from holon_actors.runtime.processes.worker_slot import WorkerSlot


# Stands for the last isolation of an executor that has not run a grant yet.
_FRESH = "fresh"

_WAKE = Wake()
# An engine has one shared worker process for each slot, and this many more for concurrent branches.
_STAGE_PROCESSES = 2 * max(4, os.cpu_count() or 1)


class ExecutorPool[E: Hashable, G]:
    """The idle executors `E` of an engine, and the grants `G` of the busy ones. Does no I/O.

    An executor keeps its thread or worker process. A grant therefore goes to an idle executor that
    last ran grants of the same isolation, the most recently used first. A few executors stay in
    use, and the others can be stopped.

    Invariant: each executor is idle, has a grant, or has left.
    """

    __slots__ = ("_idle", "assigned", "members")

    def __init__(self) -> None:
        # Maps each executor to the isolation that it used last.
        self.members: dict[E, str] = {}
        self.assigned: dict[E, G] = {}
        # The idle executors by their last isolation, with the most recently used at the end.
        self._idle: dict[str, dict[E, None]] = {}

    @property
    def idle_count(self) -> int:
        """The number of idle executors."""
        return len(self.members) - len(self.assigned)

    def join(self, executor: E) -> None:
        """Add an executor that is ready for work, either new or restarted."""
        self.leave(executor)
        self.members[executor] = _FRESH
        self._idle.setdefault(_FRESH, {})[executor] = None

    def leave(self, executor: E) -> G | None:
        """Remove an executor. Returns its grant, or None for an idle executor."""
        last_isolation = self.members.pop(executor, None)
        if last_isolation is not None:
            self._idle.get(last_isolation, {}).pop(executor, None)
        return self.assigned.pop(executor, None)

    def assign(self, isolation: str, grant: G) -> E | None:
        """Give a grant to the idle executor that fits best. Returns None if no executor is idle."""
        executor = self._pick(isolation)
        if executor is not None:
            self.members[executor] = isolation
            self.assigned[executor] = grant
        return executor

    def note_no_thread(self, executor: E) -> None:
        """Note that a busy executor has got no thread, so that those with one are chosen first."""
        self.members[executor] = _FRESH

    def finished(self, executor: E, grant: G) -> bool:
        """Mark the executor as idle. Returns False if it no longer has this grant."""
        if self.assigned.get(executor) is not grant:
            return False
        del self.assigned[executor]
        self._idle.setdefault(self.members[executor], {})[executor] = None
        return True

    def surplus(self, limit: int) -> E | None:
        """Remove and return an idle executor if there are more than `limit` executors, else return
        None.
        """
        if len(self.members) <= limit:
            return None
        for idle in self._idle.values():
            if idle:
                executor = next(iter(idle))
                self.leave(executor)
                return executor
        return None

    def _pick(self, isolation: str) -> E | None:
        idle = self._idle
        for last_isolation in (isolation, _FRESH):
            if idle.get(last_isolation):
                return idle[last_isolation].popitem()[0]
        for executors in idle.values():
            if executors:
                return executors.popitem()[0]
        return None


class EngineState:
    """The shared state of one engine's actors."""

    def __init__(
        self,
        workload: Workload,
        admission: AdmissionCheck,
        limits: ResourceLimits | None,
        executors_max: int,
        kill_grace_s: float,
        process_settings: ProcessSettings | None = None,
    ) -> None:
        self.workload = workload
        self.admission = admission
        self.limits = limits
        self.executors_max = executors_max
        self.kill_grace_s = kill_grace_s
        self.cancel_graces = CancelGraces(workload.loop)
        self.process_settings = process_settings or ProcessSettings()
        self.executor_pool: ExecutorPool[ActorRef[Any], AnyGrant] = ExecutorPool()
        self.unplaced: deque[AnyGrant] = deque()  # grants that wait for an idle executor
        self.spawning = 0  # executors that were requested and are not ready yet
        self.completions = Completions(workload.loop, self._settle)
        self.is_up = asyncio.Event()  # the supervisor has started the first actors
        self.blocking_flows: BlockingFlows  # set by the engine, once its system runs
        self.engine_actor: ActorRef[Any]  # set by the supervisor, like the scheduler
        self.scheduler: ActorRef[Any] | None = None
        self.waking = False  # the scheduler has an unread Wake
        # What keeps executions waiting although a slot is free: the rate limit, or the limits on
        # memory and CPU ("admission").
        self.held_by: Literal["rate", "admission"] | None = None
        self.threads: dict[WorkerThread, None] = {}
        # For each executor that has a thread: its method `Executor.start_in_thread`.
        self.thread_starters: dict[ActorRef[Any], Callable[[AnyGrant], None]] = {}
        self.worker_pids: dict[int, None] = {}
        self.flow_codes: FlowCodes | None = None  # made by the first worker slot
        self.processes = ProcessPools(executors_max + _STAGE_PROCESSES, self._new_worker_slot)
        self.exiting_threads = ExitingThreads()
        self.offloader = Offloader(workload, self.processes, executors_max, self.exiting_threads)
        self._thread_count = 0

    def wake(self) -> None:
        """Have the scheduler plan again. Several calls before it runs cause one plan."""
        if not self.waking and self.scheduler is not None:
            self.waking = True
            self.scheduler.tell(_WAKE)

    def _new_worker_slot(self) -> WorkerSlot:
        from holon_actors.runtime.processes.worker_slot import WorkerSlot  # noqa: PLC0415  # slow to import

        return WorkerSlot(self)

    def start_thread(self) -> WorkerThread:
        """Start a new worker thread."""
        self._thread_count += 1
        name = f"holon-{self.workload.name}-{self._thread_count}"
        thread = WorkerThread(name, self.completions, precise_clock(self.workload.loop))
        self.threads[thread] = None
        return thread

    def end_thread(self, thread: WorkerThread) -> None:
        """Let a worker thread end. A thread that is stuck in a flow ends when the flow does."""
        thread.close(self.exiting_threads)
        del self.threads[thread]

    def executor_ready(self, executor: ActorRef[Any]) -> None:
        """Add an executor that is ready, either new or restarted."""
        self.spawning = max(self.spawning - 1, 0)
        self.executor_pool.join(executor)
        self.wake()

    def executor_gone(self, executor: ActorRef[Any]) -> None:
        """Remove an executor that has ended. Usually its grant has been settled before."""
        grant = self.executor_pool.leave(executor)
        if grant is not None:
            self.recover(grant, executor.path, "it was stopped")

    def grant_over(self, executor: ActorRef[Any], grant: AnyGrant, ended: int) -> None:
        """Free the slot of a grant that an executor has finished. A direct call, as a lost message
        would lose the slot.
        """
        # `finished` returns False after a crash, when `recover` has already settled the grant.
        if self.executor_pool.finished(executor, grant):
            self.workload.finish(grant, ended)

    def recover(self, grant: AnyGrant, executor: str, reason: str) -> None:
        """Settle a grant whose executor ended: fail or retry its current execution and free the
        slot.
        """
        self.recover_executions(grant, executor, reason)
        self.workload.finish(grant, 0)

    def recover_executions(self, grant: AnyGrant, executor: str, reason: str) -> None:
        """Fail or retry the current execution of a grant whose executor ended, and return the
        executions that have not started to the queue.
        """
        workload = self.workload
        workload.planner.reclaim(grant)
        execution = grant.owner
        if execution is not None and execution.grant is grant:
            workload.counters.executor_crashes += not execution.withdrawn
            flow = execution.flow.meta.name
            if execution.isolation == "thread" and execution.stop is not None:
                execution.stop()  # its thread may be waiting for a stage
            # This takes the execution's grant away, so a later report from its thread is ignored.
            workload.failed(execution, ExecutorCrashed(flow, executor, reason))
        self.wake()

    def settle(self, execution: Execution[Any], succeeded: bool, outcome: Any) -> None:
        """Record the end of an attempt."""
        if succeeded:
            self.workload.succeeded(execution, outcome)
        else:
            self.workload.failed(execution, outcome)

    def _settle(self, source: Any, grant: AnyGrant, *rest: Any) -> None:
        """Handle a report from a worker thread: the end of an attempt or of a grant."""
        if isinstance(source, WorkerThread):
            source.release(*rest)
        elif source.grant is grant:
            # Otherwise the executor crashed meanwhile, and the execution failed or was retried.
            self.settle(source, *rest)
