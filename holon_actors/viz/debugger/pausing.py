"""Runs the nodes of a debugged flow: reports them to `Control`, and waits where it pauses them.

A *node* is one part of a flow: a function, or a composition of other nodes. `Control` decides at
which nodes the flow pauses. While a node is paused, the timeouts around it are stopped.

Nodes run in tasks and in threads, so `Control` is used under a lock. A paused node in a task awaits
its release, and one in a thread blocks its thread. Conditions of breakpoints are the user's code
and run without the lock.
"""

import asyncio
import concurrent.futures
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from typing import Any, TypeAlias

from holon_actors.flows import Flow, current_clock
from holon_actors.flows.clock import time_limits
from holon_actors.viz.debugger.control import Control, Pause
from holon_actors.viz.debugger.loop_calls import current_loop_calls, run_in_thread
from holon_actors.viz.debugger.node_run import Breakpoint, Hit, NodeRun, hit_by, hit_by_error
from holon_actors.viz.debugger.paused_time import PausedClock, StoppedLimits

Release: TypeAlias = concurrent.futures.Future[None]  # done when the node may go on
# Timeouts, grouped by the event loop to which they belong.
_Limits: TypeAlias = tuple[tuple[asyncio.AbstractEventLoop, tuple[asyncio.Timeout, ...]], ...]

# The run of the node whose code is running.
_innermost: ContextVar[NodeRun | None] = ContextVar("holon_debugged_node", default=None)
# A *stage* is a part of a flow. If it is async and isolated, it runs on an event loop of its own
# (`run_apart`). These are the time limits around such a stage, with the loop of each.
_outer_limits: ContextVar[_Limits] = ContextVar("holon_debugged_limits", default=())


class PausingRunner:
    """A `NodeRunner` for one run of a flow. `changed` is called after a pause started or was
    withdrawn, in any thread.
    """

    def __init__(
        self, control: Control[Release], breakpoints: list[Breakpoint], changed: Callable[[], None]
    ) -> None:
        self.lock = threading.RLock()
        self._control = control
        self._breakpoints = breakpoints
        self._changed = changed
        self._limits = StoppedLimits()
        self._abandoned = False

    def abandon(self) -> None:
        """Cancel the run: each node that is paused, and the next that starts."""
        with self.lock:
            self._abandoned = True
            for pause in self._control.pauses.copy():
                pause.waits_for.cancel()

    def pause_next(self) -> None:
        """Pause at the next node that is entered."""
        with self.lock:
            self._control.pause_next()

    def end_run_to(self) -> None:
        """Remove the breakpoints that were set for one stop only, as by `Debugger.run_to`."""
        with self.lock:
            for point in tuple(self._breakpoints):
                if point.once:
                    self._breakpoints.remove(point)

    # --- NodeRunner ---

    def run(self, path: str, flow: Flow[Any, Any], call: Callable[[Any], Any], value: Any) -> Any:
        """Run a synchronous node, and block its thread while it is paused."""
        run = self._begin(path, flow, value)
        loop_calls = current_loop_calls.get()
        if loop_calls is not None and loop_calls.takes_functions and run.is_leaf:
            call = partial(loop_calls.call, call)
        try:
            self._block(self._enter(run))
            while True:
                run._start()
                try:
                    result = call(run._runs_on)
                except BaseException as error:
                    pause = self._fail(run, error)
                    self._block(pause)
                    if pause is None or not pause.again:
                        raise
                else:
                    run._succeed(result)
                    return result
        finally:
            _innermost.set(run.parent)

    async def run_async(
        self, path: str, flow: Flow[Any, Any], call: Callable[[Any], Any], value: Any
    ) -> Any:
        """Run a node of an async flow."""
        run = self._begin(path, flow, value)
        try:
            await self._wait(self._enter(run))
            while True:
                run._start()
                try:
                    result = await call(run._runs_on)
                except BaseException as error:
                    pause = self._fail(run, error)
                    await self._wait(pause)
                    if pause is None or not pause.again:
                        raise
                else:
                    run._succeed(result)
                    return result
        finally:
            _innermost.set(run.parent)

    async def run_beside(self, call: Callable[[Any], Any], value: Any) -> Any:
        """Run a synchronous composition in a thread, where its nodes may block."""
        return await run_in_thread(call, value)

    async def run_apart(self, call: Callable[[Any], Any], value: Any, *, is_async: bool) -> Any:
        """Run a stage that has thread or process isolation in a thread. Unlike in `run_beside`, its
        functions run in that thread too, not on the event loop.
        """
        work = partial(_on_own_loop, call) if is_async else call
        return await run_in_thread(work, value, functions_on_loop=False)

    # --- reports ---

    def _begin(self, path: str, flow: Flow[Any, Any], value: Any) -> NodeRun:
        with self.lock:
            if self._abandoned:
                raise asyncio.CancelledError
            run = self._control.begin(flow.meta.name, path, value, _innermost.get(), flow)
        _innermost.set(run)
        return run

    def _enter(self, run: NodeRun) -> Pause[Release] | None:
        """Report that a node is about to run. Return its pause, or None if it runs on."""
        hit = hit_by(tuple(self._breakpoints), run)
        return self._paused(hit, lambda reason: self._control.enter(run, reason, Release()))

    def _fail(self, run: NodeRun, error: BaseException) -> Pause[Release] | None:
        """Report a node's error, and return its pause, if any.

        Only the node that has first raised the error can hit a breakpoint with it.
        """
        hit = None
        if isinstance(error, Exception) and not run._passes_on(error):
            hit = hit_by_error(tuple(self._breakpoints), run, error)
        return self._paused(hit, lambda reason: self._control.fail(run, error, reason, Release()))

    def _paused(
        self, hit: Hit | None, report: Callable[[str], Pause[Release] | None]
    ) -> Pause[Release] | None:
        """Call `report` with the reason of a hit, or with "", and return the pause that results."""
        since_s = current_clock().monotonic()
        with self.lock:
            reason = ""
            if hit is not None and not self._was_used_up(hit.breakpoint):
                reason = hit.reason
                self.end_run_to()
            pause = report(reason)
        if pause is not None:
            pause.since_s = since_s
            if self._abandoned:  # `abandon` came too early to see this pause
                pause.waits_for.cancel()
            self._changed()
        return pause

    def _was_used_up(self, point: Breakpoint) -> bool:
        """Return whether a breakpoint for one stop has been removed, as by another branch."""
        return point.once and point not in self._breakpoints

    # --- pauses ---

    def _block(self, pause: Pause[Release] | None) -> None:
        """Block this thread until a pause ends, without counting that time towards timeouts."""
        if pause is None:
            return
        clock = current_clock()
        try:
            with self._stopping(_limits_around_thread()):
                pause.waits_for.result()
        except concurrent.futures.CancelledError:
            error = asyncio.CancelledError()
            self._withdraw(pause, error)
            raise error from None
        finally:
            if isinstance(clock, PausedClock):
                clock.forget_since(pause.since_s)
        _note_error(pause)

    async def _wait(self, pause: Pause[Release] | None) -> None:
        """Wait in a task until a pause ends, without counting that time towards timeouts."""
        if pause is None:
            return
        limits = time_limits.get() or ()
        self._limits.stop(limits)
        try:
            with self._stopping(_outer_limits.get()):
                await asyncio.wrap_future(pause.waits_for)
        except asyncio.CancelledError as error:
            self._withdraw(pause, error)
            raise
        finally:
            self._limits.start(limits)
        _note_error(pause)

    @contextmanager
    def _stopping(self, around: _Limits) -> Iterator[None]:
        """Hold the time limits of other threads' event loops still during the block."""
        for loop, limits in around:
            loop.call_soon_threadsafe(self._limits.stop, limits)
        try:
            yield
        finally:
            for loop, limits in around:
                loop.call_soon_threadsafe(self._limits.start, limits)

    def _withdraw(self, pause: Pause[Release], error: asyncio.CancelledError) -> None:
        with self.lock:
            self._control.withdraw(pause)
            pause.run._fail(error)
        self._changed()


def _limits_around_thread() -> _Limits:
    """Return the time limits of the event loops that wait for this thread."""
    loop_calls = current_loop_calls.get()
    if loop_calls is None:
        return ()
    return (*_outer_limits.get(), (loop_calls.loop, time_limits.get() or ()))


def _on_own_loop(call: Callable[[Any], Any], value: Any) -> Any:
    """Run an async stage on a new event loop in this thread."""
    _outer_limits.set(_limits_around_thread())
    time_limits.set(())  # the limits around the stage belong to another event loop
    return asyncio.run(call(value))


def _note_error(pause: Pause[Release]) -> None:
    """Note that a failed node raises its error, unless it runs again."""
    if pause.error is not None and not pause.again:
        pause.run._fail(pause.error)
