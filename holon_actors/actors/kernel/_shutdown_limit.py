"""The time limit of a stop or a restart.

An actor that stops or restarts has up to three phases: its current handler or hook, its children,
and its last hook. The `shutdown` of a `Child` is for all phases together. Any other actor has its
time for each phase of its own code, as its children have their own limits.

When the time is over, the code is cancelled. If it still runs a moment later, it is abandoned: the
cell continues without it, and it can no longer change the cell.
"""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import TYPE_CHECKING

from holon_actors.actors.kernel._gate import BUSY
from holon_actors.actors.kernel._reject import reject
from holon_actors.actors.kernel._state import State
from holon_actors.actors.kernel.envelopes import opened
from holon_actors.actors.kernel.reasons import STOPPED

if TYPE_CHECKING:
    from holon_actors.actors.kernel._cell import Cell
    from holon_actors.actors.kernel.actor import Actor

__all__ = [
    "DEFAULT_S",
    "GRACE_S",
    "abandon_task",
    "cancel_task",
    "clear_limit",
    "detach",
    "set_timer",
    "shutdown_s",
]

DEFAULT_S = 10.0  # as for the shutdown of a system
GRACE_S = 1.0  # for `finally` blocks after a cancellation


def shutdown_s(cell: Cell) -> float:
    """Return the time that an actor has to stop."""
    given = cell._uncommon().shutdown_s
    if given is None:
        given = cell._shutdown_of_class()
    if given is not None:
        return given
    # The shutdown of a system has its own timeout, and so have Holon's components.
    is_exempt = cell.system._shutdown is not None or cell._is_internal()
    return math.inf if is_exempt else DEFAULT_S


def set_timer(cell: Cell, seconds: float, expired: Callable[[Cell], None]) -> None:
    """Call `expired` after some seconds, in place of an earlier timer."""
    rare = cell._uncommon()
    if rare.shutdown_timer is not None:
        rare.shutdown_timer.cancel()
        rare.shutdown_timer = None
    if seconds != math.inf:
        system = cell.system
        context = system._context.copy()
        rare.shutdown_timer = system.loop.call_later(seconds, expired, cell, context=context)


def clear_limit(cell: Cell) -> None:
    """Remove the limit of an actor that has stopped, or whose old instance has."""
    rare = cell._uncommon()
    if rare.shutdown_timer is not None:
        rare.shutdown_timer.cancel()
    rare.shutdown_timer = None
    rare.is_overdue = False
    rare.cancelled = None


def cancel_task(cell: Cell) -> None:
    """Cancel the current handler or hook. That is no failure of the actor, and no kill."""
    cell._uncommon().cancelled = cell._task
    cell._cancel_task()


def abandon_task(cell: Cell) -> None:
    """Continue without a task that has ignored its cancellation."""
    cell.system._abandon_task(cell._task)
    cell._uncommon().has_abandoned_code = True
    if cell._current is not None:
        reject(opened(cell._current)[2], cell._interruption())
    cell._current = None
    cell._task = None
    cell._awaited = None
    cell._replied = False
    cell._gate &= ~BUSY
    cell._reschedule()


def detach(instance: Actor, cell: Cell) -> None:
    """Give an instance whose code may still be running a stopped copy of its cell. That code then
    cannot reply, schedule or spawn in place of the new instance.
    """
    stopped = object.__new__(type(cell))
    for cls in type(cell).__mro__:
        for name in vars(cls).get("__slots__", ()):
            if name != "__weakref__" and hasattr(cell, name):
                setattr(stopped, name, getattr(cell, name))
    stopped._state = State.STOPPED
    stopped._reason = STOPPED
    for name in ("_actor", "_children", "_current", "_first", "_queue", "_rare", "_task"):
        setattr(stopped, name, None)
    instance._cell = stopped
