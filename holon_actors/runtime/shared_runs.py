"""Runs that several executions share, such as a batch, and waits within a flow that need no slot.

The callers of a shared run hold no slot while they wait for it, and the run holds one. A batch can
therefore be larger than the engine has slots.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence
from contextvars import Context
from typing import TYPE_CHECKING, Any, TypeVar

from holon_actors.runtime.execution import Execution
from holon_actors.runtime.hop_threads import current_scope
from holon_actors.runtime.nesting import current_execution, held_permits
from holon_actors.runtime.outside_waits import OutsideWait

if TYPE_CHECKING:
    from holon_actors.runtime.workload import Workload

__all__ = ["SharedRuns"]

T = TypeVar("T")


class SharedRuns:
    """What `batch`, `debounce`, `memoize` and the stages with a limit need of an engine."""

    __slots__ = ("_workload",)

    def __init__(self, workload: Workload) -> None:
        self._workload = workload

    async def wait(self, execution: Execution[Any], waiting: Awaitable[T]) -> T:
        """Return the result of `waiting`. Until then the execution holds no slot, and counts
        towards the size of the queue.
        """
        workload = self._workload
        if execution.lease is None or workload.loop is not asyncio.get_running_loop():
            return await waiting
        pause = execution.pause
        if pause is None or not pause.waiters:  # one for all waits: a `map` may have thousands
            pause = execution.pause = OutsideWait(None)
            workload.wait_begins(execution, pause)
            workload.planner.paused += 1
        pause.users += 1
        try:
            return await waiting
        finally:
            pause.users -= 1
            if not pause.users:
                workload.planner.paused -= 1
                if execution.pause is pause:
                    execution.pause = None
                await workload.wait_for_slot(execution, pause)

    async def run(
        self,
        first: Execution[Any],
        work: Callable[[], Awaitable[T]],
        callers: Sequence[Execution[Any] | None],
        *,
        open_ended: bool,
    ) -> T:
        """Return the result of `work`, which runs as an execution with a slot of its own. It is not
        counted, and is traced and named as `first`. The running task is the run's own.
        """
        workload, loop = self._workload, self._workload.loop
        if loop is not asyncio.get_running_loop():  # all callers are branches of one execution
            return await work()
        run: Execution[None] = Execution(
            workload, first.number, first.flow, None, "loop", Context(), first.submitted, loop
        )
        deadlines = [each.deadline for each in callers if each and each.deadline is not None]
        if len(deadlines) == len(callers) and not open_ended:
            run.deadline = max(deadlines)
        run.trace, run.attempts, run.started = first.trace, first.attempts, True
        run.retried_above = all(each is not None and each.retried_above for each in callers)
        lease = run.lease = workload.planner.leases.grant_suspended("loop", deque(), loop.time())
        lease.owner = run
        workload.suspended[lease] = None
        start = OutsideWait(None)
        run.waits_for, start.waiters = (start,), (run,)
        current_execution.set(run)
        held_permits.set(())
        current_scope.set(None)
        try:
            await workload.wait_for_slot(run, start)
            return await work()
        finally:
            run.lease = None
            run._drop()
            workload.finish(lease, 0)
