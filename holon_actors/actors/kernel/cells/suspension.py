"""Suspends an actor, so that it begins no message and its handlers do not continue after a wait.

A *cell* is the kernel's object for one actor. The dispatcher's `StepGate` decides which actors are
suspended, and delays their handlers.
"""

from __future__ import annotations

from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.flags import SUSPENDED


def is_suspended(cell: Cell) -> bool:
    """Return whether an actor may take no step."""
    return bool(cell._flags & SUSPENDED)


def suspend(cell: Cell) -> None:
    """Let an actor take no further step."""
    cell._flags |= SUSPENDED
    cell._free_if_idle()


def resume(cell: Cell) -> None:
    """Let an actor handle its messages again."""
    cell._flags &= ~SUSPENDED
    cell._reschedule()
