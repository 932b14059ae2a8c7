"""Finds the actor whose constructor, hook or handler is running.

The kernel needs the calling actor, for example to tie a subscription to it, or to detect a
deadlock. On the event loop the dispatcher knows it. Constructors, and code in an actor's thread,
run outside of the dispatcher, so `call_as` records their actor in a thread-local variable.

The actor is returned as its *cell*, the kernel's record of it.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, TypeVar

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.system import ActorSystem


T = TypeVar("T")


class _OfThread(threading.local):
    cell: Cell | None = None


_of_thread = _OfThread()


def call_as(cell: Cell, function: Callable[..., T], /, *args: Any, **kwargs: Any) -> T:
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
        cell = dispatcher.current or system._step_cells.get(asyncio.current_task(system._loop))
    return cell if cell is not None and cell.system is system else None


def is_of_holon(code: object) -> bool:
    """Return whether a class or a function is Holon's own."""
    return str(getattr(code, "__module__", "")).startswith("holon_actors.")
