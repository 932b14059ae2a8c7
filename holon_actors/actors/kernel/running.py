"""Finds the actor whose constructor, hook or handler is running.

The kernel needs the calling actor, for example to tie a subscription to it, or to detect a
deadlock. On the event loop the dispatcher knows it. Constructors, and code in an actor's thread,
run outside of the dispatcher, so `call_as` records their actor in a thread-local variable.

The actor is returned as its *cell*, the kernel's object for it.

A move must also know which work a message belongs to, even if another task or thread sends it. The
context variable `current_cause` reaches those. A *pipe*, a task of `Actor.pipe_to_self`, always
sets it. A handler gets it only while its actor prepares to move, so other messages cost nothing.
`remote_children/subtree_work.py` explains the *rounds* of a move.
"""

from __future__ import annotations

import asyncio
import threading
import weakref
from collections.abc import Callable
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.actors.kernel.cells.state import State

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.system import ActorSystem


class _OfThread(threading.local):
    cell: Cell | None = None


_of_thread = _OfThread()


def call_as[T](cell: Cell, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> T:
    """Call a constructor, or code in an actor's thread, as the code of `cell`."""
    outer = _of_thread.cell
    _of_thread.cell = cell
    try:
        return function(*args, **kwargs)
    finally:
        _of_thread.cell = outer


def constructing_cell() -> Cell | None:
    """Return the actor whose constructor is running, or None. Only for the event loop's thread."""
    return _of_thread.cell


def running_cell(system: ActorSystem) -> Cell | None:
    """Return the actor of `system` that the calling code belongs to, or None. A task that the actor
    has started does not belong to it.
    """
    cell = _of_thread.cell
    dispatcher = getattr(system, "_dispatcher", None)  # It exists only once the system is bound.
    if (
        cell is None
        and dispatcher is not None
        and dispatcher.on_loop
        and dispatcher.listener is None
    ):
        cell = dispatcher.current or dispatcher.step_tasks.get(asyncio.current_task(system._loop))
    return cell if cell is not None and cell.system is system else None


def is_of_holon(code: object) -> bool:
    """Return whether a class or a function is Holon's own."""
    return str(getattr(code, "__module__", "")).startswith("holon_actors.")


class Cause(NamedTuple):
    """The origin of a handler's call, a pipe or a message."""

    cell_id: int  # The `id` of the cell. A context must not keep the cell itself alive.
    round: float = 1  # The first round that waits for this work.
    is_from_start: bool = False  # Whether this is a pipe of the constructor or the first hook.
    # When the actor first handled a message to itself, in the unbroken series that led here.
    repeats_since: float | None = None


current_cause: ContextVar[Cause | None] = ContextVar("holon_cause", default=None)


def has_started(cell: Cell) -> bool:
    """Return whether the constructor and the first hook of the instance have returned."""
    return cell.state is State.RUNNING and cell.instance is not None


def cause_of_new_pipe(cell: Cell) -> Cause:
    """Return the cause of a pipe that the running code starts for `cell`."""
    if not has_started(cell):
        return Cause(id(cell), is_from_start=True)
    cause = current_cause.get()
    if cause is None or cause.cell_id != id(cell):
        return Cause(id(cell))
    if cause.is_from_start:
        gate = cell.gate
        return Cause(id(cell), 1 if gate is None else gate.next_round)
    return cause


class TaskOrigin:
    """The message for which a task runs beside the handlers of its actor.

    Suppose that a pipe for Ada's ask calls `reply` while the actor handles Bob's ask. That would
    answer Bob. So a task may use the current message only if that is its own `item`. With None as
    the item, it never may.
    """

    __slots__ = ("_item", "_item_id", "_number", "cell", "is_call")

    def __init__(self, cell: Cell, item: Any, *, is_call: bool = False) -> None:
        self.cell = weakref.ref(cell)  # A context must not keep the cell alive.
        self.is_call = is_call  # Whether the task is the call of a concurrent method.
        self._item = item
        self._item_id = id(item)
        self._number: int | None = None

    def release_item(self, cell: Cell) -> None:
        """Know the message by its number from now on, so that a long task does not keep it."""
        if self._item is None or cell.dispatcher.current is not None:
            return  # An eager task starts within the turn, which has not counted its messages yet.
        number = cell.processed
        if cell.current_item is self._item:
            self._number = number
        self._item = None

    def owns_current_message(self, cell: Cell) -> bool:
        """Return whether the actor is still handling the message of this task."""
        if id(cell.current_item) != self._item_id:
            return False
        # Python gives the id of a freed item to a later one, so the number must match too.
        return self._item is not None or self._number == cell.processed


class _HookOrigin(TaskOrigin):
    """The origin of a pipe that descends from the constructor or the first hook.

    Such a pipe belongs to no message. It may serve all handlers, as the owner of a connection does.
    """

    __slots__ = ()

    def owns_current_message(self, cell: Cell) -> bool:
        return True


task_origin: ContextVar[TaskOrigin | None] = ContextVar("holon_task_origin", default=None)


def get_task_origin(cell: Cell) -> TaskOrigin | None:
    """Return the origin of the running code, if that runs beside the handlers of `cell`."""
    origin = task_origin.get()
    return origin if origin is not None and origin.cell() is cell else None


# While an async handler runs, this list holds its cell, and afterwards None. The tasks and threads
# that the handler starts copy its context, and so see whether it has ended.
running_handler: ContextVar[list[Any] | None] = ContextVar("holon_handler", default=None)


def owns_current_message(cell: Cell) -> bool:
    """Return whether an actor has a current message, and the running code works on that one.

    The handler does, and so does what it has started, as in `gather`, until the handler ends.
    """
    if cell.current_item is None:
        return False
    origin = get_task_origin(cell)
    if origin is not None:
        return origin.owns_current_message(cell)
    handler = running_handler.get()
    return (handler is not None and handler[0] is cell) or running_cell(cell.system) is cell


def find_origin_of_new_pipe(cell: Cell) -> TaskOrigin:
    """Return the origin of a pipe that the running code starts. A pipe passes its own origin on."""
    outer_origin = get_task_origin(cell)
    if outer_origin is not None:
        return outer_origin
    if owns_current_message(cell):
        return TaskOrigin(cell, cell.current_item)
    return TaskOrigin(cell, None) if has_started(cell) else _HookOrigin(cell, None)
