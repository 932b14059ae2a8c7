"""Wakes many tasks that wait again and again, at half the cost of a future for each wait.

With a future, each wait allocates that future, and each wake-up is a callback of the event loop. A
task keeps its `Wakeup` for all its waits, and one callback resumes all tasks.
"""

import asyncio
from collections.abc import Callable, Iterable, Iterator
from contextvars import Context, copy_context
from types import NoneType
from typing import Any

from holon_actors.util.loops.asyncio_private import FutureLike


class Wakeup(FutureLike):
    """What one task at a time awaits until it is woken. It belongs to the thread of its loop.

    A wake-up while no task waits ends the next wait. So a task has to check its condition again.
    """

    __slots__ = ("_callback", "_context", "_is_owed", "_loop")

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self._loop = loop
        self._callback: Callable[[Any], object] | None = None  # This resumes the waiting task.
        self._context: Context
        self._is_owed = False

    def wake(self) -> None:
        """Resume the task in a callback of its own, as a future would."""
        callback = self._callback
        self._callback = None
        self._is_owed = callback is None
        if callback is not None:
            self._loop.call_soon(callback, self, context=self._context)

    def done(self) -> bool:
        """Return whether no task waits. anyio asks this to tell whether a task is blocked."""
        return self._callback is None

    # --- for the task ---

    # The task calls these two at each wait, and built-in functions spare it two Python calls. So
    # asyncio does not notice a task of another loop.
    get_loop = staticmethod(asyncio.get_running_loop)
    result = staticmethod[[], None](NoneType)

    def add_done_callback(
        self, callback: Callable[[Any], object], /, *, context: Context | None = None
    ) -> None:
        """See `asyncio.Future`. Only one callback is kept."""
        self._callback = callback
        self._context = copy_context() if context is None else context
        if self._is_owed:
            self.wake()

    def cancel(self, msg: object = None) -> bool:
        """Resume the task. As this reports no success, the task raises `CancelledError` itself."""
        self.wake()
        return False

    @staticmethod
    def wake_all(loop: asyncio.AbstractEventLoop, wakeups: Iterable[Wakeup]) -> None:
        """Resume the tasks one after another, in one later callback. `wakeups` must not change."""
        loop.call_soon(Wakeup._resume_all, iter(wakeups))

    @staticmethod
    def _resume_all(wakeups: Iterator[Wakeup]) -> None:
        try:
            for wakeup in wakeups:
                callback = wakeup._callback
                if callback is None:
                    wakeup.wake()
                else:
                    wakeup._callback = None
                    wakeup._context.run(callback, wakeup)
        finally:  # A task passes `KeyboardInterrupt` and `SystemExit` on to the loop.
            for wakeup in wakeups:
                wakeup.wake()
