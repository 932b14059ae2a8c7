"""Starts a debugged flow where an engine would run it.

An *engine* runs flows in production: on the event loop, in a thread or in a process, by the flow's
*isolation* setting. The debugger needs no engine, and makes the same choice here. Each node of the
flow runs through the `PausingRunner`, which can stop it.
"""

import asyncio
import threading
from collections.abc import Callable, Coroutine
from contextlib import suppress
from contextvars import copy_context
from functools import partial
from typing import Any

from holon_actors.flows import Flow, current_clock, using_clock
from holon_actors.flows.calling.stepping import stepped
from holon_actors.flows.clock import time_limits
from holon_actors.flows.stages import summary_of
from holon_actors.util.interrupts import is_from_user
from holon_actors.util.user_errors import attempt
from holon_actors.viz.debugger.job import DebuggedJob
from holon_actors.viz.debugger.loop_calls import current_loop_calls
from holon_actors.viz.debugger.paused_time import PausedClock
from holon_actors.viz.debugger.pausing import PausingRunner, _innermost, _outer_limits


def place_of(flow: Flow[Any, Any]) -> str:
    """Return "loop" or "thread". A thread replaces a process, whose nodes could not be paused."""
    isolation: str = flow.settings.isolation
    if isolation == "auto":
        default = "loop" if flow.is_async else "thread"
        isolation = summary_of(flow).place or default
    return "thread" if isolation in ("thread", "process") else "loop"


class Launched:
    """A debugged flow that has been started. Either `succeed` or `fail` is called once, on the
    event loop. A durable flow runs as `job`.
    """

    def __init__(
        self,
        flow: Flow[Any, Any],
        value: Any,
        runner: PausingRunner,
        job: DebuggedJob | None,
        *,
        succeed: Callable[[Any], None],
        fail: Callable[[BaseException], None],
    ) -> None:
        self._runner = runner
        self._succeed = succeed
        self._fail = fail
        # Cancels the flow's task. A sync flow in a thread has none.
        self._cancel: Callable[[], object] | None = None
        self._loop = asyncio.get_running_loop()
        context = copy_context()
        context.run(_prepare)
        if job is not None:
            self._task = self._loop.create_task(self._drive(job.run(value)), context=context)
            return
        call = stepped(flow, runner)
        if place_of(flow) == "loop":
            running = call(value) if flow.is_async else runner.run_beside(call, value)
            self._task = self._loop.create_task(self._drive(running), context=context)
        else:
            run = self._run_coroutine if flow.is_async else attempt
            arguments = (self._run_in_thread, run, call, value)
            threading.Thread(
                target=context.run, args=arguments, name=f"debugged {flow.label}", daemon=True
            ).start()

    def abandon(self) -> None:
        """Cancel the flow. A synchronous function that runs in a thread goes on to its end."""
        self._runner.abandon()
        if self._cancel is not None:
            with suppress(RuntimeError):  # the loop of its thread has closed: the flow has ended
                self._cancel()

    async def _drive(self, running: Coroutine[Any, Any, Any]) -> None:
        """Await the flow on the debugger's own event loop, and report its outcome."""
        # `_cancel` is set only here, because a task that is cancelled before its first step would
        # never report its end.
        task = asyncio.current_task()
        assert task is not None
        self._cancel = task.cancel
        try:
            with using_clock(PausedClock(current_clock())):
                result = await running
        except BaseException as error:
            self._fail(error)
            if is_from_user(error):  # a Ctrl-C ends the program
                raise
        else:
            self._succeed(result)

    def _run_in_thread(
        self,
        run: Callable[[Callable[[Any], Any], Any], tuple[bool, Any]],
        call: Callable[[Any], Any],
        value: Any,
    ) -> None:
        """Call `run(call, value)` in this thread, and report its outcome to the debugger's loop."""
        with using_clock(PausedClock(current_clock())):
            succeeded, outcome = run(call, value)
        with suppress(RuntimeError):  # the loop has closed, and no caller is left
            self._loop.call_soon_threadsafe(self._succeed if succeeded else self._fail, outcome)

    def _run_coroutine(self, call: Callable[[Any], Any], value: Any) -> tuple[bool, Any]:
        """Run an async flow in this thread, on an event loop of its own."""

        async def drive() -> Any:
            task = asyncio.current_task()
            assert task is not None
            self._cancel = partial(task.get_loop().call_soon_threadsafe, task.cancel)
            return await call(value)

        with asyncio.Runner() as runner:
            return attempt(runner.run, drive())


def _prepare() -> None:
    """Set the variables of a new run, in its own context."""
    _innermost.set(None)
    _outer_limits.set(())
    current_loop_calls.set(None)
    time_limits.set(())
