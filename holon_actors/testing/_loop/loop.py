"""An event loop on virtual time, in which a scheduler decides the order of callbacks.

When no callback is ready, time jumps to the next timer. If there is no timer either, the run fails
with a deadlock, as nothing can ever happen again. Everything in asyncio that needs only callbacks
and timers works as usual; operations that need the world outside are rejected. Errors that nothing
handles fail the run.

A *step* is the run of one callback. A `Life` is one simulated node from a start to its crash, and
`NODE` holds the life whose code is running. `Idlers` skip the polls of idle durable engines.

The order of callbacks is the same on every version of Python, as long as its standard library
schedules the same callbacks. Those that only keep asyncio's books do not count as steps.
"""

from __future__ import annotations

import asyncio
import contextvars
import gc
import math
import threading
from collections import deque
from collections.abc import AsyncGenerator, Callable, Coroutine
from itertools import count, islice
from typing import TYPE_CHECKING, Any, NoReturn

from holon_actors.testing import errors
from holon_actors.testing._loop.ending import finish, is_dead
from holon_actors.testing._loop.handles import SimFuture, SimTask, TurnGiver, label, waiting_label
from holon_actors.testing._loop.life import CRASHED, NODE, PAUSED, UP, Life
from holon_actors.testing._loop.scheduling import CallbackScheduler
from holon_actors.testing._loop.steps import StepTrace
from holon_actors.testing._loop.virtual_time import VirtualTimeLoop
from holon_actors.util.loops.asyncio_private import (
    LOG_SHIELDED_ERROR,
    async_generators_of,
    callback_of,
    has_unretrieved_error,
    is_bookkeeping,
    run_handle,
)

if TYPE_CHECKING:
    from holon_actors.persistence.rows.entity_layouts import Name
    from holon_actors.testing._run.idlers import Idlers


_NS = 1_000_000_000
_ENDED_KEPT = 64  # the list of tasks is not cleaned up below this length
_READY_SHOWN = 5
_SWEEP_EVERY = 500_000  # The steps between two garbage collections.
_FROM_THREAD = (
    "a thread outside of the simulation cannot call into it; let a task do its work, after "
    "asyncio.sleep() for the time that it would take"
)


class SimLoop(VirtualTimeLoop):
    """The event loop of a simulated run.

    `scheduler` picks the next callback; None: first come, first served. After `steps_max` callbacks
    the run fails with `StepLimitReached`, after `time_max` virtual seconds with `TimeLimitReached`.
    `trace` records each callback when it runs.
    """

    _ready: deque[asyncio.Handle]
    _stopping: bool
    _closed: bool
    _debug: bool
    _task_factory: Any
    holon_platform: Any  # the platform of actor systems on this loop
    # Durable engines find their `Idlers` by this. See `holon_actors.persistence.connection.idling`.
    holon_idlers_of: Callable[[object], Idlers | None]
    # The stored actors of engines report to these.
    holon_on_entity_message: Callable[[Name, object], None]
    holon_on_entity_failure: Callable[[Name, str, Exception], None]

    def __init__(
        self,
        scheduler: CallbackScheduler | None = None,
        *,
        steps_max: int = 10_000_000,
        time_max: float = math.inf,
        trace: StepTrace | None = None,
    ) -> None:
        super().__init__()
        self._pick = None if scheduler is None else scheduler.pick
        self._trace = trace
        self.thread_id = threading.get_ident()  # the thread of the loop
        self._steps_max = steps_max
        self._steps = 0
        self._sweep_at = _SWEEP_EVERY
        self._moved_at = 0  # the step at which time last moved
        self._tasks: list[asyncio.Task[Any]] = []
        self._tasks_kept = _ENDED_KEPT  # the length at which `_tasks` is cleaned up next
        self._collected_generators: list[AsyncGenerator[Any, Any]] = []
        self._task_number = 0
        self._future_number = 0
        self.gather_numbers = count(1)  # the hashes of the futures that `asyncio.gather` returns
        self._failures: list[dict[str, Any]] = []
        self._must_fail = False  # whether the run ends when the current callback returns
        self._time_max_ns = time_max * _NS
        self._abort: BaseException | None = None
        self._any_node_stopped = False  # True once a node has been crashed or paused
        # Called after each step. An error that they raise ends the run.
        self.checks: list[Callable[[], object]] = []
        self.on_time: Callable[[int], object] | None = None  # called with the time after a jump
        self.idlers: dict[object, Idlers] = {}  # by store

    @property
    def steps(self) -> int:
        """The number of callbacks that have run."""
        return self._steps

    @property
    def holon_node(self) -> Life | None:
        """The node whose code is running, for state that a real process has to itself."""
        return NODE.get()

    # Steps

    def call_soon[*Ts](
        self,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        if callback is LOG_SHIELDED_ERROR or is_bookkeeping(callback):
            # These callbacks must not become steps, or a seed would differ between Pythons.
            if callback is not LOG_SHIELDED_ERROR:
                callback(*args)
            return asyncio.Handle(callback, args, self, context)
        if self._debug or self._closed:
            return super().call_soon(callback, *args, context=context)
        # This is what asyncio does in this case, without its inner calls, which cost every step.
        handle = asyncio.Handle(callback, args, self, context)
        self._ready.append(handle)
        return handle

    def _run_once(self) -> None:
        """Run batches of ready callbacks until the loop is stopped."""
        ready = self._ready
        while True:
            if self._timers:
                self._take_due_timers()
            if not ready and not self._stopping:
                self._jump()
            for _ in range(len(ready)):
                handle = ready.popleft() if self._pick is None else self._picked()
                if not handle._cancelled:
                    self._step(handle)
            if self._stopping:
                return
            if self._steps >= self._sweep_at:
                # Automatic collection is off, as its times depend on earlier work of the process.
                self._sweep_at = self._steps + _SWEEP_EVERY
                gc.collect()

    def _picked(self) -> asyncio.Handle:
        ready = self._ready
        if self._pick is None or len(ready) == 1:
            return ready.popleft()
        place = self._pick(ready)
        handle = ready[place]
        del ready[place]
        return handle

    def _step(self, handle: asyncio.Handle) -> None:
        if self._steps >= self._steps_max:
            self._ready.appendleft(handle)
            raise self._step_limit()
        self._steps += 1
        if self._any_node_stopped and self._held_back(handle):
            return
        if self._trace is not None:
            kind = "timer" if isinstance(handle, asyncio.TimerHandle) else "run"
            self._trace.record(self._now_ns, kind, label(handle))
        run_handle(handle)
        if self._must_fail:
            self._must_fail = False
            raise self._abort or errors.UnhandledErrors(self.take_failures())
        for check in self.checks:
            check()

    def _jump(self) -> None:
        """Move the time to the next timer that is not cancelled."""
        for idlers in self.idlers.values():
            idlers.before_jump()
        due_ns = self._next_due_ns()
        if due_ns is None:
            raise errors.SimulationDeadlock(self._now_ns / _NS, self._waiting())
        if due_ns > self._time_max_ns:
            limit_s = self._time_max_ns / _NS
            self._time_max_ns = math.inf  # cancelling the remaining tasks may take time too
            raise errors.TimeLimitReached(limit_s, self._waiting())
        self._now_ns = due_ns
        self._moved_at = self._steps
        if self.on_time is not None:
            self.on_time(due_ns)
        for idlers in self.idlers.values():
            idlers.after_jump()
        self._take_due_timers()

    def _waiting(self) -> list[str]:
        return [waiting_label(task) for task in self.living_tasks()]

    def _step_limit(self) -> errors.StepLimitReached:
        standing_steps = self._steps - self._moved_at
        # The count starts again, so that the remaining tasks can still be cancelled.
        self._steps = 0
        self._moved_at = 0
        labels = [label(handle) for handle in islice(self._ready, _READY_SHOWN)]
        return errors.StepLimitReached(self._steps_max, self._now_ns / _NS, standing_steps, labels)

    def abort(self, error: BaseException) -> None:
        """End the run with an error when the current callback returns. If called again, the first
        error counts.
        """
        self._abort = self._abort or error
        self._must_fail = True

    def drop_turns(self) -> None:
        """Cancel the ready callbacks of actors."""
        for handle in self._ready:
            if isinstance(getattr(callback_of(handle), "__self__", None), TurnGiver):
                handle.cancel()

    # Nodes

    def skew(self, life: Life, step_ns: int, drift_ppb: int | None) -> None:
        """Change the clock of a node from now on."""
        self._skewed = True
        life.clock.set(self._now_ns, step_ns, drift_ppb)
        for idlers in self.idlers.values():
            idlers.wake_all()

    def pause(self, life: Life) -> None:
        """Hold back all callbacks of a node until `resume`."""
        self._any_node_stopped = True
        life.state = PAUSED

    def resume(self, life: Life) -> None:
        """Run the callbacks of a node that have become due since `pause`."""
        life.state = UP
        held, life.held = life.held, []
        self._ready.extend(held)

    def crash(self, life: Life) -> None:
        """Never run a callback of this life of a node again, not even for a `finally` block."""
        self._any_node_stopped = True
        life.state = CRASHED
        life.held.clear()

    def _held_back(self, handle: asyncio.Handle) -> bool:
        """Return True if a callback's node is not up. That of a paused node is kept for later."""
        life = handle.get_context().get(NODE)
        if life is None or life.state is UP:
            return False
        if life.state is PAUSED:
            life.held.append(handle)
        return True

    # Tasks and their errors

    def create_task[T](
        self,
        coro: Coroutine[Any, Any, T],
        *,
        name: object = None,
        context: contextvars.Context | None = None,
        **options: Any,
    ) -> asyncio.Task[T]:
        if self.is_closed():  # a `finally` block of a crashed node, after the run
            coro.close()
        self._check_closed()  # type: ignore[attr-defined]
        self._task_number += 1
        # The default names of asyncio contain a process-wide counter.
        name = name or f"Task-{self._task_number}"
        task: asyncio.Task[T]
        if self._task_factory is None:
            task = SimTask(
                self._task_number, coro, loop=self, name=name, context=context, **options
            )
            task.life = NODE.get() if context is None else context.get(NODE)
        else:
            task = super().create_task(coro, name=name, context=context, **options)
        if len(self._tasks) >= self._tasks_kept:
            self._tasks = [t for t in self._tasks if not t.done() or has_unretrieved_error(t)]
            self._tasks_kept = max(_ENDED_KEPT, 2 * len(self._tasks))
        self._tasks.append(task)
        return task

    def create_future(self) -> asyncio.Future[Any]:
        self._future_number += 1
        return SimFuture(self._future_number, self)

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        """Fail the run: at once if a callback has raised an error, else at the end of the run.

        An exception handler that the program has set is called as well.
        """
        self._failures.append(context)
        self._must_fail = self._must_fail or "handle" in context
        if self.get_exception_handler() is not None:
            super().call_exception_handler(context)

    def call_soon_threadsafe[*Ts](
        self,
        callback: Callable[[*Ts], object],
        *args: *Ts,
        context: contextvars.Context | None = None,
    ) -> asyncio.Handle:
        if threading.get_ident() != self.thread_id:
            self.reject_thread("loop.call_soon_threadsafe")
        return self.call_soon(callback, *args, context=context)

    def _asyncgen_finalizer_hook(self, generator: AsyncGenerator[Any, Any]) -> None:
        """Close an async generator that is garbage, or leave that to the end of the run."""
        if self.is_running():
            super()._asyncgen_finalizer_hook(generator)  # type: ignore[misc]
        elif not self._closed:
            # Between two scenarios the process collects garbage at times that no seed determines.
            self._collected_generators.append(generator)
            async_generators_of(self).add(generator)  # That set holds it only weakly.

    def reject_thread(self, operation: str) -> NoReturn:
        """Fail the run, and raise `RealWorldRefused` in the thread that has called."""
        rejection = errors.RealWorldRefused(operation, _FROM_THREAD)
        self._failures.append({"message": "call from a thread", "exception": rejection})
        raise rejection

    # A whole run

    def run[T](self, main: Coroutine[Any, Any, T]) -> T:
        """Run `main`, then `finish`. Returns the result of `main`.

        Raises the error of `main`, with other errors of the run as notes; `SimulationDeadlock`,
        `StepLimitReached` and `TimeLimitReached`; and `UnhandledErrors` if `main` itself has
        succeeded.
        """
        try:
            result = self.run_until_complete(main)
        except BaseException as error:
            self.finish(error)
            raise
        self.finish()
        return result

    def finish(self, error: BaseException | None = None) -> None:
        """Cancel the remaining tasks, in the order of their start, and close the loop.

        Raises `UnhandledErrors`. If the run has failed with `error`, they are added to it as notes
        instead.
        """
        self.checks.clear()
        self._abort = None
        self._must_fail = False
        finish(self, error)

    # For the end of a run

    @property
    def tasks(self) -> list[asyncio.Task[Any]]:
        """The started tasks, oldest first. Tasks that ended long ago without an error are left
        out.
        """
        return self._tasks

    def living_tasks(self) -> list[asyncio.Task[Any]]:
        """Return the unfinished tasks, without those of crashed nodes."""
        return [task for task in self._tasks if not task.done() and not is_dead(task)]

    def stop_tracing(self) -> None:
        """Record no more callbacks, as later ones are not caused by the program."""
        self._trace = None

    def take_failures(self) -> list[dict[str, Any]]:
        """Return the contexts that the exception handler was given since the last call."""
        failures, self._failures = self._failures, []
        return failures
