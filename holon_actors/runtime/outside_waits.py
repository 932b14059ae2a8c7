"""Waits of a flow for events outside of its engine, such as the result of another service.

The flow holds no slot during the wait, as with nested executions. Services that call each other in
a circle therefore complete even with one slot each. A nested execution leaves its slot to its
parent. After an outside wait, the flow has to wait for a free slot before it continues.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import TYPE_CHECKING, Any, TypeVar

from holon_actors.runtime.nesting import current_execution

if TYPE_CHECKING:
    from holon_actors.runtime.execution import Execution

__all__ = ["OutsideWait", "without_slot"]

T = TypeVar("T")

# More: deeper circles complete. Each waiting flow takes memory, and there may be many if a service
# does not answer. Further ones keep their slots, so that the engine soon refuses work.
WAITING_MAX = 1_000


class OutsideWait:
    """Stands among the nested executions that a flow waits for."""

    __slots__ = ("_task", "slot", "users", "waiters")

    def __init__(self, task: asyncio.Task[Any] | None) -> None:
        self._task = task  # which waits; None if the wait is cancelled in another way
        self.users = 0  # of a wait that several tasks of a flow share
        self.waiters: tuple[Execution[Any], ...] = ()
        self.slot: asyncio.Future[None] | None = None  # done once the flow has a slot again

    def done(self) -> bool:
        """Return False: a wait that has ended is removed."""
        return False

    def cancel(self) -> None:
        """End the wait of a flow that runs in a thread. Others are cancelled with their task."""
        if self._task is not None:
            self._task.cancel()


async def without_slot(waiting: Awaitable[T]) -> T:
    """Return the result of `waiting`. The flow that runs in this context holds no slot until then.

    Outside of a flow this is a plain `await`. A flow that runs in a thread needs a task on the
    engine's loop for it, with the flow's context.
    """
    flow = current_execution.get()
    if (
        flow is None
        or flow.lease is None
        or flow.host.loop is not asyncio.get_running_loop()
        or len(flow.host.suspended) >= WAITING_MAX
    ):
        return await waiting
    task = asyncio.current_task()
    assert task is not None
    wait = OutsideWait(task)
    flow.host.wait_begins(flow, wait)
    try:
        return await waiting
    finally:
        await flow.host.wait_for_slot(flow, wait)
