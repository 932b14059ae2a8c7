"""Tasks for handlers that wait, started without an iteration of the event loop.

A handler that returns without ever waiting should not cost an iteration. Python 3.12 has eager
tasks for this. `SpareTasks` does the same on Python 3.11.
"""

from __future__ import annotations

import asyncio
import operator
import sys
import types
from collections.abc import Callable, Coroutine, Generator
from contextvars import Context
from typing import Any, Protocol, TypeVar

from holon_actors.util.loops.asyncio_private import enter_task, leave_task

T = TypeVar("T")

Work = Coroutine[Any, Any, None]


class StepRunner(Protocol):
    """Runs each step of a coroutine in some surroundings, as a `Context` does."""

    def run(self, step: Callable[..., Any], /, *args: Any) -> Any: ...


@types.coroutine
def steps_in(context: StepRunner, work: Coroutine[Any, Any, T]) -> Generator[Any, Any, T]:
    """Await `work`, each step of which runs in `context`.

    asyncio binds a context to a task when it makes the task. A task that exists already, as those
    of `SpareTasks`, can run work of any context by this.
    """
    error: BaseException | None = None
    while True:
        try:
            if error is None:
                awaited = context.run(work.send, None)
            else:
                awaited = context.run(work.throw, error)
        except StopIteration as stop:
            result: T = stop.value
            return result
        error = None
        try:
            yield awaited
        except GeneratorExit:
            context.run(work.close)
            raise
        except BaseException as thrown:  # noqa: BLE001  # goes to the coroutine
            error = thrown


class HandlerTasks(Protocol):
    """Starts the tasks of handlers that wait."""

    def start(self, work: Work, context: Context | None = None) -> asyncio.Task[None] | None:
        """Start `work` now. Return a task for the rest, or None if `work` has finished.

        Without a `context`, `work` runs in that of its task, a copy of the system's. It then has to
        reset its variables, as the task may be used again.
        """
        ...

    async def close(self) -> None:
        """Cancel tasks that were kept for reuse."""
        ...


class EagerTasks:
    """Starts a coroutine now, up to the point where it first waits, in a new task."""

    __slots__ = ("_context", "_loop")

    def __init__(self, loop: asyncio.AbstractEventLoop, context: Context) -> None:
        self._loop = loop
        self._context = context

    def start(self, work: Work, context: Context | None = None) -> asyncio.Task[None] | None:
        """Start `work` now. Return a task for the rest, or None if `work` has finished."""
        context = self._context.copy() if context is None else context
        task: asyncio.Task[None] = asyncio.Task(
            work,
            loop=self._loop,
            context=context,
            eager_start=True,  # type: ignore[call-arg]  # checked as on 3.11, run from 3.12 on
        )
        return None if task.done() else task

    async def close(self) -> None:
        """Do nothing, as no tasks are kept."""


class _SpareTask:
    """A spare task that can take over a coroutine after its first step.

    The coroutine takes its first step outside of any task, while asyncio is made to believe that
    the spare task is the current one. The spare task is woken only if the coroutine has to wait.
    Code that asked for the current task in the first step (a timeout, a task group) therefore has
    the task that runs all later steps. The coroutine may have a context of its own.
    """

    __slots__ = ("_taken_over", "_wake", "context", "task")

    def __init__(self, loop: asyncio.AbstractEventLoop, context: Context) -> None:
        self._wake: asyncio.Future[None] = loop.create_future()
        self._taken_over: tuple[Work, Any, Context] | None = None
        self.context = context
        steps = self._continue()
        # Start the generator, so that it catches a cancellation before the task's first step.
        next(steps)
        self.task: asyncio.Task[None] = asyncio.Task(steps, loop=loop, context=context)

    @property
    def reusable(self) -> bool:
        """True if neither the spare task nor its latest coroutine was cancelled."""
        return not (self.task.done() or self.task.cancelling())

    def take_over(self, work: Work, awaited: Any, context: Context) -> None:
        """Go on with `work` when `awaited`, which its first step yielded, is done."""
        self._taken_over = (work, awaited, context)
        # If `_wake` is already done, `work` has cancelled its own task, and gets the cancellation
        # where it waits.
        if not self._wake.done():
            self._wake.set_result(None)

    @types.coroutine
    def _continue(self) -> Generator[Any, Any, None]:
        error: BaseException | None = None
        try:
            yield
            yield from self._wake
        except asyncio.CancelledError as cancelled:
            if self._taken_over is None:
                raise
            # The task was cancelled before this step. As asyncio does for any task, cancel first
            # what the coroutine waits for.
            _, awaited, _ = self._taken_over
            if not _cancel_awaited(awaited):
                error = cancelled
        assert self._taken_over is not None
        work, awaited, context = self._taken_over
        # asyncio has entered the task's context already, and a context cannot be entered twice.
        run: Callable[..., Any] = operator.call if context is self.context else context.run
        while True:
            if error is None:
                try:
                    yield awaited
                except GeneratorExit:
                    run(work.close)
                    raise
                except BaseException as thrown:  # noqa: BLE001  # goes to the coroutine
                    error = thrown
            try:
                awaited = run(work.send, None) if error is None else run(work.throw, error)
            except StopIteration:
                return
            error = None


def _cancel_awaited(awaited: Any) -> bool:
    return asyncio.isfuture(awaited) and awaited.cancel()


class SpareTasks:
    """`EagerTasks` for Python 3.11, made with asyncio's functions for other implementations of
    tasks.
    """

    __slots__ = ("_context", "_loop", "_spares")

    def __init__(self, loop: asyncio.AbstractEventLoop, context: Context) -> None:
        self._loop = loop
        self._context = context
        # Spare tasks. There are as many as handlers were nested without waiting (one asks another).
        self._spares: list[_SpareTask] = []

    def start(self, work: Work, context: Context | None = None) -> asyncio.Task[None] | None:
        """Start `work` now. Return a task for the rest, or None if `work` has finished."""
        loop = self._loop
        spares = self._spares
        spare = spares.pop() if spares else None
        if spare is None or not spare.reusable:
            spare = _SpareTask(loop, self._context.copy())
        if context is None:
            context = spare.context
        outer = asyncio.current_task(loop)
        if outer is not None:
            leave_task(loop, outer)
        enter_task(loop, spare.task)
        try:
            awaited = context.run(work.send, None)
        except BaseException as ended:  # StopIteration, or the exception of `work`
            if spare.reusable:
                spares.append(spare)
            if isinstance(ended, StopIteration):
                return None
            raise
        finally:
            leave_task(loop, spare.task)
            if outer is not None:
                enter_task(loop, outer)
        spare.take_over(work, awaited, context)
        return spare.task

    async def close(self) -> None:
        """Cancel the spare tasks, and wait for their end."""
        tasks = [spare.task for spare in self._spares]
        self._spares.clear()
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)


TaskStarter = EagerTasks if sys.version_info >= (3, 12) else SpareTasks


class StartsFirst(Coroutine[Any, Any, T]):
    """A coroutine that takes its first step even if its task is cancelled before.

    asyncio ends such a task without running it, and then not even `finally` and `except` blocks
    run. `StartsFirst` delivers the cancellation at the first wait of `work`.
    """

    __slots__ = ("_started", "work")

    def __init__(self, work: Coroutine[Any, Any, T]) -> None:
        self.work = work
        self._started = False

    def send(self, value: Any) -> Any:
        self._started = True
        return self.work.send(value)

    def throw(self, *error: Any) -> Any:
        if not self._started:
            awaited = self.send(None)
            if _cancel_awaited(awaited):  # as asyncio does for any task
                return awaited
        return self.work.throw(*error)

    def close(self) -> None:
        self.work.close()

    def __await__(self) -> Generator[Any, Any, T]:
        return self.work.__await__()

    def __getattr__(self, name: str) -> Any:  # tools that print the task want frame and name
        return getattr(self.work, name)


def cancelled_from_outside() -> bool:
    """Return whether the current task itself was cancelled. Otherwise a CancelledError comes from
    code that the task has called.
    """
    task = asyncio.current_task()
    return task is not None and task.cancelling() > 0
