"""Lets the cleanup of an async resource finish, although its task is cancelled meanwhile.

The cleanup stays in its task, as task groups and context variables around a `yield` require. Its
own timeouts cancel that task too, and must not wait. Their callbacks run in a copy of the cleanup's
context, by which they are told from others.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Generator
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from holon_actors.flows.calling.stopping import cancellations, chain, stops
from holon_actors.util.loops.asyncio_private import take_over

GRACE_S = 5.0  # from the cancellation

_running: ContextVar[Cleanup | None] = ContextVar("holon_cleanup", default=None)


class Cleanup:
    """Awaits `work`. A cancellation is raised when that has finished, or in it after `GRACE_S`."""

    def __init__(self, work: Coroutine[Any, Any, None]) -> None:
        self._work = work
        self._wait: _Wait | None = None
        self._timer: asyncio.TimerHandle | None = None  # once a cancellation is held back
        self._is_overdue = False
        self._is_thrown = False  # at the next step, as there was no future to cancel

    def hold_back(self) -> bool:
        """Hold a cancellation back, if there is time left. Returns whether there is."""
        self._timer = self._timer or asyncio.get_running_loop().call_later(GRACE_S, self._give_up)
        return not self._is_overdue

    def _give_up(self) -> None:
        self._is_overdue = True
        self._is_thrown = self._wait is None or not self._wait.cancel()

    def __await__(self) -> Generator[Any, None, None]:
        before, token, outer = cancellations(), _running.set(self), stops.set(())
        try:
            yield from self._steps()
        except Exception as error:
            if self._timer is not None:
                chain(error, asyncio.CancelledError())
            raise
        finally:
            if self._timer is not None:
                self._timer.cancel()
            with suppress(ValueError):  # the garbage collector closes a coroutine in any context
                _running.reset(token)
                stops.reset(outer)
        if self._timer is not None and cancellations() > before:
            raise asyncio.CancelledError

    def _steps(self) -> Generator[Any, None, None]:
        thrown: BaseException | None = None
        while True:
            try:
                awaited = self._work.send(None) if thrown is None else self._work.throw(thrown)
            except StopIteration:
                return
            thrown = None
            wait = self._wait = _Wait(self, awaited) if asyncio.isfuture(awaited) else None
            try:
                yield from (awaited,) if wait is None else wait
            except GeneratorExit:
                self._work.close()
                raise
            except asyncio.CancelledError as error:  # it came while the task was ready to run
                thrown = None if wait is None and self.hold_back() else error
            if self._is_thrown:
                thrown, self._is_thrown = asyncio.CancelledError(), False


class _Wait(asyncio.Future[None]):
    """What the task waits for in place of `awaited`, and so what it cancels."""

    def __init__(self, cleanup: Cleanup, awaited: asyncio.Future[Any]) -> None:
        super().__init__()
        self._cleanup, self._awaited = cleanup, awaited
        take_over(awaited)
        awaited.add_done_callback(lambda _: self.set_result(None))

    def cancel(self, msg: Any = None) -> bool:
        if _running.get() is not self._cleanup and self._cleanup.hold_back():
            return True
        return self._awaited.cancel(msg)
