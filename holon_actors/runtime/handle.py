"""The future that `Engine.submit_threadsafe` returns to other threads."""

from __future__ import annotations

import asyncio
import concurrent.futures
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import Context
from typing import TYPE_CHECKING, TypeVar

from holon_actors.actors.kernel.construction import release_loop
from holon_actors.runtime.errors import WrongThread
from holon_actors.runtime.execution import Execution
from holon_actors.runtime.nesting import current_execution

if TYPE_CHECKING:
    from holon_actors.runtime.workload import Workload

__all__ = ["Handle"]

T = TypeVar("T")


class Handle(concurrent.futures.Future[T]):
    """A blocking future for an execution. While a flow of the same engine blocks for it, the slot
    of that flow is free.
    """

    def __init__(self, workload: Workload, loop_thread: int) -> None:
        super().__init__()
        self._workload = workload
        self._loop_thread = loop_thread
        self._execution: Execution[T] | None = None

    def start(self, submit: Callable[[], Execution[T]]) -> None:
        """Submit the flow, on the event loop, in the context of the calling thread."""
        if self.cancelled():
            return
        try:
            self._execution = execution = submit()
        except Exception as error:  # noqa: BLE001  # raised by result() in the calling thread
            if self.set_running_or_notify_cancel():  # another thread may cancel it at the same time
                self.set_exception(error)
            return
        # In an empty context, so that this callback does not count as a flow that waits.
        Context().run(execution.add_done_callback, self._copy)

    def cancel(self) -> bool:
        """Cancel the execution. Returns False if it has ended."""
        cancelled = super().cancel()
        if cancelled:
            self._workload.loop.call_soon_threadsafe(self._cancel_execution)
        return cancelled

    def result(self, timeout: float | None = None) -> T:
        """Wait for the result, as in `concurrent.futures.Future`. Raises `WrongThread` on the
        engine's own loop.
        """
        with self._waiting():
            return super().result(timeout)

    def exception(self, timeout: float | None = None) -> BaseException | None:
        """Wait for the end, as in `concurrent.futures.Future`. Raises `WrongThread` on the engine's
        own loop.
        """
        with self._waiting():
            return super().exception(timeout)

    @contextmanager
    def _waiting(self) -> Iterator[None]:
        if self.done():
            yield
            return
        if threading.get_ident() == self._loop_thread:
            raise WrongThread(
                self._workload.name, "waiting here would block the event loop that runs the flow"
            )
        release_loop()
        parent = current_execution.get()
        if parent is None or parent.host is not self._workload:
            yield
            return
        call_on_loop = self._workload.loop.call_soon_threadsafe
        call_on_loop(self._wait_begins, parent)
        try:
            yield
        finally:
            if not self.done():  # the wait timed out or was interrupted
                call_on_loop(self._wait_ends, parent)

    def _wait_begins(self, parent: Execution[object]) -> None:
        if self._execution is not None:
            self._workload.wait_begins(parent, self._execution)

    def _wait_ends(self, parent: Execution[object]) -> None:
        if self._execution is not None and parent in self._execution.waiters:
            self._workload.wait_ends(parent, self._execution)

    def _cancel_execution(self) -> None:
        if self._execution is not None:
            self._execution.cancel()

    def _copy(self, execution: asyncio.Future[T]) -> None:
        if execution.cancelled():
            super().cancel()
        if not self.set_running_or_notify_cancel():
            return
        error = execution.exception()
        if error is None:
            self.set_result(execution.result())
        else:
            self.set_exception(error)
