"""The end of a simulated run: cancels the remaining tasks, closes coroutines that ignore it, and
reports unhandled errors.
"""

from __future__ import annotations

import asyncio
import inspect
import warnings
from collections.abc import Coroutine
from typing import TYPE_CHECKING, Any

from holon_actors.testing import errors
from holon_actors.testing._loop.life import CRASHED
from holon_actors.util.loops import asyncio_private
from holon_actors.util.loops.eager_tasks import StartsFirst
from holon_actors.util.user_errors import add_note

if TYPE_CHECKING:
    from holon_actors.testing._loop.loop import SimLoop


_LAST_CANCELS = 3
# No actor runs after a failure, so a cleanup that waits for one would never end. It is cancelled
# again after so many virtual seconds.
_CLEANUP_AFTER_FAILURE_S = 10.0


def finish(loop: SimLoop, error: BaseException | None) -> None:
    """Cancel the remaining tasks, in the order of their start, and close the loop.

    Raises `UnhandledErrors`. If the run has failed with `error`, they are added to it as notes
    instead.
    """
    with warnings.catch_warnings():
        # The program is not at fault if a task is cancelled or crashed before its first step.
        warnings.filterwarnings("ignore", "coroutine .* was never awaited", RuntimeWarning)
        try:
            if error is None:
                _wind_down(loop, None)
            else:
                _wind_down_after(loop, error)
        finally:
            loop.close()
            _close_unfinished(loop.tasks)
            loop.tasks.clear()


def is_dead(task: asyncio.Task[Any]) -> bool:
    """Return True if the task belongs to a node that has crashed."""
    life = getattr(task, "life", None)
    return life is not None and life.state is CRASHED


def _wind_down_after(loop: SimLoop, error: BaseException) -> None:
    """Call `_wind_down` for a failed run, and add its errors to `error` as notes."""
    try:
        _wind_down(loop, _CLEANUP_AFTER_FAILURE_S)
    except errors.UnhandledErrors as more:
        for context in more.contexts:
            if context.get("exception") is not error:
                add_note(error, f"also unhandled: {errors.describe_context(context)}")
    except (errors.SimulationDeadlock, errors.StepLimitReached, errors.TimeLimitReached) as more:
        add_note(error, f"while cancelling the remaining tasks: {more}")


def _wind_down(loop: SimLoop, timeout_s: float | None) -> None:
    """Cancel the tasks and close the async generators. Raises `UnhandledErrors`."""
    for _ in range(_LAST_CANCELS):  # cancelled tasks may start new ones
        _cancel(loop, loop.living_tasks(), timeout_s)
    loop.stop_tracing()  # async generators end in an order that the program does not determine
    generators = asyncio_private.async_generators_of(loop)
    # A generator that still runs belongs to a crashed node, and cannot be closed.
    generators -= {generator for generator in generators if generator.ag_running}
    loop.run_until_complete(loop.shutdown_asyncgens())
    failures = loop.take_failures()
    for task in loop.tasks:
        if task.done() and asyncio_private.has_unretrieved_error(task):
            message = f"the error of {task.get_name()} was never retrieved"
            failures.append({"message": message, "exception": task.exception(), "task": task})
    if failures:
        raise errors.UnhandledErrors(failures)


def _cancel(loop: SimLoop, tasks: list[asyncio.Task[Any]], timeout_s: float | None) -> None:
    if not tasks:
        return
    for task in tasks:
        _close_arguments(task.get_coro())
        task.cancel()
    loop.run_until_complete(asyncio.wait(tasks, timeout=timeout_s))


def _close_unfinished(tasks: list[asyncio.Task[Any]]) -> None:
    """Close the coroutines of unfinished tasks, which belong to crashed nodes or ignored their
    cancellation. Their `finally` blocks find a closed loop.
    """
    for task in tasks:
        if not task.done():
            asyncio_private.silence_destruction(task)
            try:
                _close(task.get_coro())
            except BaseException:  # noqa: BLE001, S112  # the code has no node any more
                continue


def _close(work: Any) -> None:
    """Close a coroutine. If it has not started, also close the coroutines in its arguments."""
    if isinstance(work, StartsFirst):
        work = work.work
    _close_arguments(work)
    if isinstance(work, Coroutine) or inspect.isgenerator(work):
        work.close()


def _close_arguments(work: Any) -> None:
    """Close the coroutines in the arguments of a coroutine that has not started, as they will never
    be awaited.
    """
    if inspect.iscoroutine(work) and inspect.getcoroutinestate(work) == inspect.CORO_CREATED:
        assert work.cr_frame is not None
        for value in tuple(work.cr_frame.f_locals.values()):
            _close(value)
