"""Describes callbacks of the event loop: owner, name, and the object that a task waits for.

A callback's *owner* is the task, actor or other object that it works for.

Names are the same in every process, as they contain no memory address and no process-wide counter.
"""

from __future__ import annotations

import asyncio
import functools
import types
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.util.loops.asyncio_private import arguments_of, awaited_by, callback_of

if TYPE_CHECKING:
    from holon_actors.testing._loop.life import Life


class SimTask(asyncio.Task[Any]):
    """A task that uses its number in the loop as its hash.

    Some code iterates over sets of tasks: `asyncio.TaskGroup` does so to cancel them. With this
    hash the order depends on the program and not on memory addresses.
    """

    life: Life | None = None  # the life of the node that has started the task

    def __init__(self, number: int, coro: Any, **options: Any) -> None:
        self._number = number  # set first, as the base class registers the task by its hash
        super().__init__(coro, **options)

    def __hash__(self) -> int:
        return self._number


class SimFuture(asyncio.Future[Any]):
    """A future that uses its number in the loop as its hash, for the same reason as `SimTask`:
    `asyncio.wait` makes a set of futures.
    """

    def __init__(self, number: int, loop: asyncio.AbstractEventLoop) -> None:
        self._number = number
        super().__init__(loop=loop)

    def __hash__(self) -> int:
        return self._number


class TurnGiver:
    """Base class of objects that schedule callbacks for other objects. The first argument of such a
    callback is the owner.
    """

    __slots__ = ()


def owner(handle: asyncio.Handle) -> object | None:
    """Return the task, actor or other object that the callback belongs to, or None for a plain
    function.
    """
    callback: Any = callback_of(handle)
    while isinstance(callback, functools.partial):
        callback = callback.func
    bound_to = getattr(callback, "__self__", None)
    if isinstance(bound_to, TurnGiver):
        whose: object = arguments_of(handle)[0]
        return whose
    return None if isinstance(bound_to, types.ModuleType) else bound_to


def label(handle: asyncio.Handle) -> str:
    """Return the name of the callback in a trace."""
    callback: Any = callback_of(handle)
    while isinstance(callback, functools.partial):
        callback = callback.func
    its_owner = owner(handle)
    if isinstance(its_owner, asyncio.Task):
        return task_label(its_owner)
    if isinstance(its_owner, ActorRef):
        return f"turn of {its_owner.path} in {its_owner.system.name}"
    name = getattr(callback, "__qualname__", None) or type(callback).__qualname__
    if its_owner is None or isinstance(its_owner, type):
        return str(name)
    # The name of the object's class: `__qualname__` of an inherited method has that of the base.
    return f"{type(its_owner).__qualname__}.{callback.__name__}"


def task_label(task: asyncio.Task[Any]) -> str:
    """Return the name of the task and the function that it runs."""
    coro = task.get_coro()
    return f"{task.get_name()} {getattr(coro, '__qualname__', type(coro).__qualname__)}"


def waiting_label(task: asyncio.Task[Any]) -> str:
    """Return the places where the task is suspended, from the outermost function inwards, and the
    type of object that it waits for.
    """
    places = []
    frame_owner: Any = task.get_coro()
    while frame_owner is not None:
        frame = getattr(frame_owner, "cr_frame", None) or getattr(frame_owner, "gi_frame", None)
        if frame is None:
            break
        places.append(f"{frame.f_code.co_qualname} line {frame.f_lineno}")
        inner = getattr(frame_owner, "cr_await", None)
        frame_owner = inner or getattr(frame_owner, "gi_yieldfrom", None)
    awaited = awaited_by(task)
    if isinstance(awaited, asyncio.Task):
        waits = task_label(awaited)
    else:
        waits = "Future" if isinstance(awaited, SimFuture) else type(awaited).__name__
    return f"{task.get_name()}: {' > '.join(places)}, for {waits}"
