"""The private names of asyncio that Holon needs for event loops and tasks of its own.

Any version of Python may change them, so `tests/private_names/test_asyncio.py` checks each one.
Other modules import them from here. The exception is the simulation's loop, which is a subclass of
`BaseEventLoop`: that test also lists the members that it inherits and overrides.
"""

from __future__ import annotations

import asyncio
import gc
import sys
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextvars import Context
from functools import partial
from types import FrameType, FunctionType
from typing import Any, TypeVar

T = TypeVar("T")

# Aliases, not wrappers: these run for each message or callback.
enter_task = asyncio._enter_task  # makes a task the current one of a loop
leave_task = asyncio._leave_task
running_loop = asyncio._get_running_loop  # returns None if no loop runs in this thread
set_running_loop = asyncio._set_running_loop
run_handle = asyncio.Handle._run  # calls the callback in its context

# The callback with which Python 3.14 logs the error behind a cancelled `shield`. Others have none.
LOG_SHIELDED_ERROR: Any = getattr(asyncio.tasks, "_log_on_exception", None)
_BOOKKEEPING = frozenset({"_clear_awaited_by_callback", "_discard_awaited_by", "_drop_error_log"})


def callback_of(handle: asyncio.Handle) -> Callable[..., Any]:
    """Return the function that a handle calls."""
    return handle._callback  # type: ignore[attr-defined, no-any-return]


def arguments_of(handle: asyncio.Handle) -> tuple[Any, ...]:
    """Return the arguments of a handle's callback."""
    return tuple(handle._args)


def context_of(handle: asyncio.Handle) -> Context:
    """Return the context of a handle's callback. `Handle.get_context` needs Python 3.12."""
    return handle._context  # type: ignore[attr-defined, no-any-return]


def loop_of(awaited: object) -> asyncio.AbstractEventLoop | None:
    """Return the loop of a future, or None for anything else that a coroutine has yielded."""
    return getattr(awaited, "_loop", None)


def awaited_by(task: asyncio.Task[Any]) -> asyncio.Future[Any] | None:
    """Return the future that a task waits for, if any."""
    return getattr(task, "_fut_waiter", None)


def has_unretrieved_error(task: asyncio.Task[Any]) -> bool:
    """Return whether the task has failed and nothing has retrieved its error."""
    return bool(getattr(task, "_log_traceback", False))


def silence_destruction(task: asyncio.Task[Any]) -> None:
    """Keep asyncio from logging that an unfinished task is destroyed."""
    task._log_destroy_pending = False  # type: ignore[attr-defined]


def async_generators_of(loop: asyncio.BaseEventLoop) -> Any:
    """Return the set of the async generators that `loop.shutdown_asyncgens` closes."""
    return loop._asyncgens  # type: ignore[attr-defined]


def error_of(task: asyncio.Task[Any]) -> BaseException | None:
    """Return the error of a finished task, without marking it as retrieved."""
    return task._exception


def gathered_by(future: asyncio.Future[Any]) -> Sequence[asyncio.Future[Any]]:
    """Return the futures behind the result of `gather`. Any other future has none."""
    return getattr(future, "_children", ())


def shielded_in(frame: FrameType) -> asyncio.Future[Any] | None:
    """Return the future that a call of `asyncio.shield` protects, or None for another frame."""
    return frame.f_locals.get("inner") if frame.f_code is asyncio.shield.__code__ else None


def quiet_shield(work: Awaitable[T]) -> asyncio.Future[T]:
    """Like `asyncio.shield`, but a later error of the work is left to its owner on every Python."""
    inner = asyncio.ensure_future(work)
    outer = asyncio.shield(inner)
    if LOG_SHIELDED_ERROR is not None and outer is not inner:
        outer.add_done_callback(partial(_drop_error_log, inner))
    return outer


def _drop_error_log(inner: asyncio.Future[Any], outer: asyncio.Future[Any]) -> None:
    inner.remove_done_callback(LOG_SHIELDED_ERROR)


def is_bookkeeping(callback: Callable[..., object]) -> bool:
    """Return whether a callback exists only from Python 3.14 on, and has no effect on a program.
    Most of them update the graph of which task awaits which.
    """
    function = callback.func if type(callback) is partial else callback
    return type(function) is FunctionType and function.__name__ in _BOOKKEEPING


def task_group_in(frame: FrameType) -> asyncio.TaskGroup | None:
    """Return the group whose method runs in a frame, or None for another frame."""
    if frame.f_globals is not asyncio.TaskGroup.create_task.__globals__:
        return None
    group: asyncio.TaskGroup = frame.f_locals["self"]
    return group


def owner_of(group: asyncio.TaskGroup) -> asyncio.Task[Any]:
    """Return the task that has entered a group."""
    return group._parent_task  # type: ignore[attr-defined, no-any-return]


def uncancel_owner(group: asyncio.TaskGroup) -> None:
    """Take back the cancellation with which a failed task has woken the owner of its group in
    `__aexit__`. Python does that itself from 3.13 on.
    """
    if has_cancelled_owner(group):
        owner_of(group).uncancel()
        group._parent_cancel_requested = False  # type: ignore[attr-defined]


def has_cancelled_owner(group: asyncio.TaskGroup) -> bool:
    """Return whether a group may have left a cancellation for `uncancel_owner`."""
    return sys.version_info < (3, 13) and bool(group._parent_cancel_requested)  # type: ignore[attr-defined]


def exiting_groups(work: Any) -> set[asyncio.TaskGroup]:
    """Return the group, if any, in whose `__aexit__` a suspended coroutine waits."""
    groups = {task_group_in(frame) for frame in suspended_frames(work)}
    return {group for group in groups if group is not None}


def take_over(future: asyncio.Future[Any]) -> None:
    """Accept a future that a coroutine has yielded, as its task would."""
    future._asyncio_future_blocking = False


def is_exiting(group: asyncio.TaskGroup) -> bool:
    """Return whether the body of a group's `async with` has finished."""
    return group._exiting  # type: ignore[attr-defined, no-any-return]


def has_exited(group: asyncio.TaskGroup) -> bool:
    """Return whether the body and all tasks of a group have finished."""
    return is_exiting(group) and not group._tasks


def suspended_frames(work: Any) -> Iterator[FrameType]:
    """Yield the frames of a suspended coroutine and of those that it awaits."""
    while work is not None:
        if hasattr(work, "cr_frame"):
            frame, work = work.cr_frame, work.cr_await
        elif hasattr(work, "gi_frame"):
            frame, work = work.gi_frame, work.gi_yieldfrom
        elif hasattr(work, "ag_frame"):
            frame, work = work.ag_frame, work.ag_await
        else:  # such as the result of `__await__`, which has no attribute for what it wraps
            frame, work = None, next(filter(_is_suspendable, gc.get_referents(work)), None)
        if frame is not None:
            yield frame


def _is_suspendable(value: object) -> bool:
    return any(hasattr(type(value), name) for name in ("cr_frame", "gi_frame", "ag_frame"))


def retrieve_exception(future: asyncio.Future[Any]) -> None:
    """Retrieve an error that nothing awaits any more, so that asyncio does not report it."""
    if not future.cancelled():
        future.exception()
