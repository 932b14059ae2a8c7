"""Decides what becomes of a call whose client has hung up.

A flow that is cancelled between two effects, such as a debit and a credit, leaves half of its work
undone. So a call that has begun goes on, within its timeout. It is cancelled only where the program
has declared that to be safe: if the flow is `pure` or `idempotent`, or while it awaits an ask with
`cancellable=True`.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from functools import partial
from typing import Any

from holon_actors.runtime import Execution
from holon_actors.util.cancellable_asks import current_asks


def abandon(running: asyncio.Future[Any]) -> None:
    """Cancel the execution of a call whose client has left, unless it has to go on. Anything else,
    such as the wait for a job, is cancelled.
    """
    if not isinstance(running, Execution) or not _has_to_finish(running):
        running.cancel()
        return
    asks = running.context[current_asks]
    assert asks is not None

    def cancel_if_asking() -> None:
        if asks.are_awaited:
            running.cancel()

    asks.watch(partial(running.get_loop().call_soon_threadsafe, cancel_if_asking))
    running.add_done_callback(lambda _: asks.watch(None), context=Context())
    cancel_if_asking()


def _has_to_finish(execution: Execution[Any]) -> bool:
    meta = execution.called.meta
    if execution.done() or meta.pure or meta.idempotent:
        return False
    has_started = execution.started or execution.attempts > 0
    return has_started and execution.has_begun is not False


class ExecutionEnd(asyncio.Future[None]):
    """Lets one task await the end of an execution, which the task's cancellation does not reach.

    `asyncio.shield` would do that too, but cost each call another iteration of the event loop. So
    the callback of the execution wakes the task directly.
    """

    execution: Execution[Any]
    _wake: Callable[[Any], object]
    _wake_context: Context | None

    def add_done_callback(
        self, fn: Callable[[Any], object], /, *, context: Context | None = None
    ) -> None:
        """Take the callback of the awaiting task."""
        self._wake = fn
        self._wake_context = context
        self.execution.add_done_callback(self._finish, context=context)

    def cancel(self, msg: Any = None) -> bool:
        """Wake the task with a cancellation."""
        if self.done():
            return False
        self.execution.remove_done_callback(self._finish)
        super().add_done_callback(self._wake, context=self._wake_context)
        return super().cancel(msg)

    def _finish(self, _: object) -> None:
        if not self.done():
            self.set_result(None)
            self._wake(self)
