"""Runs sync steps in the thread of a test, while that waits for the engine.

The steps then see what belongs to that thread, such as the transaction of a Django test.
"""

from __future__ import annotations

import asyncio
import threading
from collections import deque
from collections.abc import Callable
from concurrent.futures import Future
from contextvars import copy_context
from functools import partial
from typing import Any, TypeVar

__all__ = ["WaitingThread"]

T = TypeVar("T")


class WaitingThread:
    """The thread that has made this object."""

    def __init__(self) -> None:
        self._id = threading.get_ident()
        self._changed = threading.Condition()
        self._waits = 0  # more than one if a step waits too
        self._calls: deque[tuple[Callable[[], Any], Future[Any]]] = deque()

    def call(self, function: Callable[[], T]) -> T:
        """Call a function in that thread if it is waiting, and else in the current one."""
        result: Future[T] = Future()
        with self._changed:
            if self._waits:
                self._calls.append((partial(copy_context().run, function), result))
                self._changed.notify()
            else:
                result.cancel()
        is_decided = threading.Event()
        result.add_done_callback(lambda _: is_decided.set())
        is_decided.wait()
        return function() if result.cancelled() else result.result()

    def wait(self, start: Callable[[], Future[T]]) -> Future[T]:
        """Call `start`. In that thread, then make the calls of others until its future is done."""
        if threading.get_ident() != self._id:
            return start()
        with self._changed:
            self._waits += 1
        future = None
        try:
            future = start()
            future.add_done_callback(self._notify)
            while (call := self._next_call(future)) is not None:
                _make(*call)
            return future
        except BaseException:
            if future is not None:
                future.cancel()
            raise
        finally:
            with self._changed:
                self._waits -= 1
                while self._calls and not self._waits:
                    self._calls.popleft()[1].cancel()

    def _next_call(self, future: Future[Any]) -> tuple[Callable[[], Any], Future[Any]] | None:
        with self._changed:
            self._changed.wait_for(lambda: self._calls or future.done())
            return self._calls.popleft() if self._calls else None

    def _notify(self, _: object) -> None:
        with self._changed:
            self._changed.notify()


def _make(function: Callable[[], Any], result: Future[Any]) -> None:
    try:
        result.set_result(function())
    except (Exception, SystemExit, asyncio.CancelledError) as error:  # noqa: BLE001  # its outcome
        result.set_exception(error)
    except BaseException as error:  # such as Ctrl-C or `pytest.fail`, which end the test
        result.set_exception(RuntimeError(f"the step was interrupted by {error!r}"))
        raise
