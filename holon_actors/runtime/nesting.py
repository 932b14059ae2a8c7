"""Nested executions: flows that submit other flows to the engine in which they run.

- A child inherits the remaining time of its parent, and therefore never outlives the parent's
  caller.
- Only the outermost execution is retried, also if the others run on other nodes. With three retries
  at each of three levels, the innermost flow would otherwise be called 64 times.
- A parent holds no slot while waiting for its children (see `Workload.wait_starts`), so any depth
  of nesting completes with a single slot. The rule includes parents that were cancelled or timed
  out, as they may be cleaning up. For waits outside of the engine see `execution.py`.

The current execution is a context variable. asyncio copies the variable to new tasks, and the
engine to its worker threads. A worker process gets only the remaining time, as the engine is in
another process.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING, Any

from holon_actors.flows import running

if TYPE_CHECKING:
    from holon_actors.runtime.execution import Execution
    from holon_actors.runtime.planner import Permit


# The execution whose flow is running in this context.
current_execution: ContextVar[Execution[Any] | None] = running.current_execution

# A *permit* is the right to make one of the calls that the `max_concurrency` of a flow allows.
# These are the permits held by the flows that enclose the running code.
held_permits: ContextVar[tuple[Permit, ...]] = ContextVar("holon_held_permits", default=())

# The deadline of work from another process or host, on this process's monotonic clock.
inherited_deadline: ContextVar[float | None] = ContextVar("holon_inherited_deadline", default=None)

# True for work from another process or host that is retried there.
retried_elsewhere: ContextVar[bool] = ContextVar("holon_retried_elsewhere", default=False)


def find_calling_execution() -> Execution[Any] | None:
    """Return the execution whose flow runs here, or None in a task that a flow has left behind."""
    execution = current_execution.get()
    # An execution that is done but still has a grant is cleaning up after a cancellation.
    if execution is not None and execution.done() and execution.grant is None:
        return None
    return execution


def is_left_by_finished_flow() -> bool:
    """Return whether this is a task that has outlived a flow which returned or raised by itself.

    Such a task, like one that refreshes a cache, is not bound by that flow's deadline. What is left
    of a flow that was cancelled or timed out still is, so that it stops.
    """
    execution = current_execution.get()
    if execution is None or execution.withdrawn:
        return False
    return find_calling_execution() is None


def time_remaining(now: float) -> float | None:
    """Return the seconds that the running flow has left, or None without a deadline. `now` is the
    time of the flow's event loop.

    Send this value along with work for another process or host: clocks differ, durations do not.
    """
    execution = current_execution.get()
    deadline = inherited_deadline.get() if execution is None else execution.deadline
    return None if deadline is None else max(deadline - now, 0.0)
