"""Lets the cleanup of an async resource finish, although its task is cancelled meanwhile.

The *cleanup* is the code after the `yield` of the resource. It cannot move to a shielded task,
because task groups and context variables around the `yield` have to end in the task in which they
started. So `Cleanup` stays in that task, and holds a cancellation back for a grace period.

A timeout within the cleanup also works by cancelling the task, and that cancellation must not be
held back. It is recognized by the variable `_running`: the callback of such a timeout runs in a
copy of the cleanup's context.
"""

import asyncio
from collections.abc import Coroutine, Generator
from contextlib import suppress
from contextvars import ContextVar
from typing import Any

from holon_actors.flows.calling.stopping import cancellations, chain, stops
from holon_actors.util.loops.asyncio_private import take_over

GRACE_S = 5.0  # The time that a cleanup has left once its task is cancelled.

_running: ContextVar[Cleanup | None] = ContextVar("holon_cleanup", default=None)


class Cleanup:
    """Awaits `work`, and holds back a cancellation until it has finished.

    If it has not finished `GRACE_S` after the cancellation, the cancellation is raised within it.
    """

    def __init__(self, work: Coroutine[Any, Any, None]) -> None:
        self._work = work
        self._wait: _Wait | None = None
        # The timer of the grace period. It is set once a cancellation is held back.
        self._timer: asyncio.TimerHandle | None = None
        # True once the grace period is over.
        self._is_overdue = False
        # True if the grace period has ended with no future to cancel. The next step then raises.
        self._is_thrown = False

    def hold_back(self) -> bool:
        """Hold a cancellation back, if there is time left. Returns whether there is."""
        self._timer = self._timer or asyncio.get_running_loop().call_later(GRACE_S, self._give_up)
        return not self._is_overdue

    def _give_up(self) -> None:
        self._is_overdue = True
        self._is_thrown = self._wait is None or not self._wait.cancel()

    def __await__(self) -> Generator[Any]:
        before = cancellations()
        token = _running.set(self)
        stops_token = stops.set(())
        try:
            yield from self._steps()
        except Exception as error:
            if self._timer is not None:
                chain(error, asyncio.CancelledError())
            raise
        finally:
            if self._timer is not None:
                self._timer.cancel()
            # A reset fails if the garbage collector closes the coroutine in another context.
            with suppress(ValueError):
                _running.reset(token)
                stops.reset(stops_token)
        if self._timer is not None and cancellations() > before:
            raise asyncio.CancelledError

    def _steps(self) -> Generator[Any]:
        """Drive the work as its task would, but let the task wait for a `_Wait` in place of each
        future.
        """
        thrown: BaseException | None = None
        while True:
            try:
                awaited = self._work.send(None) if thrown is None else self._work.throw(thrown)
            except StopIteration:
                return
            thrown = None
            wait = self._wait = _Wait(self, awaited) if asyncio.isfuture(awaited) else None
            try:
                if wait is None:
                    yield awaited
                else:
                    yield from wait
            except GeneratorExit:
                self._work.close()
                raise
            except asyncio.CancelledError as error:
                # The cancellation came while the task was ready to run, so no `_Wait` could refuse
                # it.
                thrown = None if wait is None and self.hold_back() else error
            if self._is_thrown:
                thrown = asyncio.CancelledError()
                self._is_thrown = False


class _Wait(asyncio.Future[None]):
    """The future that the task waits for in place of `awaited`.

    Cancelling a task cancels the future that it waits for, so this future can hold that back.
    """

    def __init__(self, cleanup: Cleanup, awaited: asyncio.Future[Any]) -> None:
        super().__init__()
        self._cleanup = cleanup
        self._awaited = awaited
        take_over(awaited)
        awaited.add_done_callback(lambda _: self.set_result(None))

    def cancel(self, msg: Any = None) -> bool:
        if _running.get() is not self._cleanup and self._cleanup.hold_back():
            return True
        return self._awaited.cancel(msg)
