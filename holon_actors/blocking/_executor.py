"""The executor behind `asyncio.to_thread` in the actors of a blocking system.

Python closes its own executors as soon as the main thread ends, while those actors go on until the
last step of the exit.
"""

import os
import queue
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import Any, ParamSpec, TypeVar

from holon_actors.blocking._exit import thread_calls
from holon_actors.util.free_threading import start_without_context

P = ParamSpec("P")
T = TypeVar("T")

_THREADS_MAX = min(32, (os.cpu_count() or 1) + 4)  # This is the default of Python's executor.


class DaemonExecutor(ThreadPoolExecutor):
    """Runs calls in daemon threads. It uses nothing of its base class, which asyncio demands."""

    def __init__(self) -> None:
        super().__init__()
        self._calls: queue.SimpleQueue[tuple[Future[Any], Callable[[], Any]] | None]
        self._calls = queue.SimpleQueue()
        self._thread_count = 0
        self._unfinished: set[Future[Any]] = set()

    def submit(self, fn: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Schedule a call. Only the thread of the event loop calls this."""
        if self._thread_count <= len(self._unfinished) and self._thread_count < _THREADS_MAX:
            name = f"asyncio_{self._thread_count}"
            start_without_context(
                threading.Thread(target=self._serve, name=name, daemon=True).start
            )
            self._thread_count += 1
        future: Future[T] = Future()
        for calls in (self._unfinished, thread_calls):
            calls.add(future)
            future.add_done_callback(calls.discard)
        self._calls.put((future, partial(fn, *args, **kwargs)))
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        """Let the threads end after the calls that were submitted. This never waits."""
        for _ in range(self._thread_count):
            self._calls.put(None)
        self._thread_count = 0

    def _serve(self) -> None:
        while (call := self._calls.get()) is not None:
            _run(*call)
            del call  # An idle thread must not keep the arguments or the result.


def _run[T](future: Future[T], function: Callable[[], T]) -> None:
    if not future.set_running_or_notify_cancel():
        return
    try:
        future.set_result(function())
    except BaseException as error:  # noqa: BLE001  # The caller gets it.
        future.set_exception(error)
