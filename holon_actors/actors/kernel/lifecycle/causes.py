"""Records which work the running code belongs to, so that a move knows what to wait for.

A message need not name its sender, and a handler may send it from another task or thread. A context
variable reaches all of those. A pipe always sets it. A handler gets it only while its actor
prepares to move, so other messages cost nothing. `subtree_work.py` explains the *rounds*.

A *cell* is the kernel's record of one actor, and a *pipe* is a task of `Actor.pipe_to_self`.
"""

from __future__ import annotations

from contextvars import ContextVar
from typing import TYPE_CHECKING, NamedTuple

from holon_actors.actors.kernel.cells.state import State

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell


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
    return cell._state is State.RUNNING and cell._actor is not None


def cause_of_new_pipe(cell: Cell) -> Cause:
    """Return the cause of a pipe that the running code starts for `cell`."""
    if not has_started(cell):
        return Cause(id(cell), is_from_start=True)
    cause = current_cause.get()
    if cause is None or cause.cell_id != id(cell):
        return Cause(id(cell))
    if cause.is_from_start:
        gate = cell._uncommon().gate
        return Cause(id(cell), 1 if gate is None else gate.next_round)
    return cause


def note_child(parent: Cell, child: Cell) -> None:
    """Record a new child for the moves of its ancestors, present or future."""
    rare = parent._uncommon()
    # A `Supervisor` and a pool only replace children, which their next instance has too.
    if has_started(parent) and not (parent._cls._orders_children or parent._keeps_children()):
        rare.first_late_child = min(rare.first_late_child, child._uid)
    if rare.gate is not None:
        rare.gate.note_child(child)
