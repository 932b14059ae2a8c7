"""The future of an ask that another node replies to.

When a future is resolved, asyncio resumes the awaiting task only in the next iteration of the event
loop. For one ask after another that delay is a good part of the round trip. So the awaiting task is
resumed at once, as `Dispatcher.run_now` does with handlers: from the callback that has read the
packet, in the task's own context, and never inside another task.
"""

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import Any


class ReplyFuture(asyncio.Future[Any]):
    """A future that one task awaits. `set_result_now` is `set_result` without an iteration of the
    loop; all else is as with any future.
    """

    # The callback that resumes the awaiting task, and the context of that task.
    _awaiter: tuple[Callable[[Any], object], Context] | None = None

    def add_done_callback(
        self, fn: Callable[[Any], object], /, *, context: Context | None = None
    ) -> None:
        super().add_done_callback(fn, context=context)
        if context is not None:
            self._awaiter = (fn, context)

    def set_result_now(self, value: Any) -> None:
        """Set the result and resume the awaiting task at once. No task may be running."""
        awaiter = self._awaiter
        if awaiter is None:
            self.set_result(value)
            return
        resume_task, context = awaiter
        self.remove_done_callback(resume_task)
        self.set_result(value)
        try:
            context.run(resume_task, self)
        except BaseException as error:  # noqa: BLE001
            # The loop reports the error, as if it had resumed the task itself.
            self.get_loop().call_soon(_raise, error)


def deliver(replies: list[tuple[asyncio.Future[Any], Any]], at_once: int) -> None:
    """Resolve the futures of the replies in one packet. Up to `at_once` of the awaiting tasks are
    resumed at once, if no task is running; the loop resumes the others.
    """
    resumptions_left = at_once if asyncio.current_task() is None else 0
    for future, value in replies:
        # A task that an earlier reply has resumed may have cancelled this future.
        if future.done():
            continue
        if resumptions_left > 0 and type(future) is ReplyFuture:
            resumptions_left -= 1
            future.set_result_now(value)
        else:
            future.set_result(value)


def _raise(error: BaseException) -> None:
    raise error
