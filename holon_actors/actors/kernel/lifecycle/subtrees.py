"""Stops, drains and kills that cover more than one actor, in the order that each of them needs.

These functions have no state. They call the `Lifecycle` of each actor.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.inspection.backlog import list_children_first
from holon_actors.actors.kernel.lifecycle.settling import ROUNDS_MAX
from holon_actors.actors.kernel.reasons import FAILED, STOPPED

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell


def _with_workers(cell: Cell) -> tuple[Cell, ...]:
    """Return the actors that have the messages for an actor: itself, and the workers of a pool."""
    return (cell, *cell.child_cells) if cell.keeps_children else (cell,)


def stop_by_ref(cell: Cell) -> None:
    """Carry out `ref.stop()`, whose caller may not expect that it drops the unread messages."""
    if cell.stop_reason is None:
        for member in _with_workers(cell):
            if member.depth:
                member.lifecycle.warn_if_messages_are_dropped()
        cell.lifecycle.request_stop()


async def stop_children(cell: Cell) -> None:
    """Stop the children, youngest first. Where they depend on each other, as below a `Supervisor`
    or a group strategy, each has stopped before the next is told to.
    """
    is_ordered = cell.orders_children or not cell.child_strategy.restarts_only_the_failed
    while cell.child_cells:  # The old instance may spawn another child meanwhile.
        for child in cell.list_youngest_first():
            if cell.keeps_children and cell.lifecycle.is_limit_lifted:
                child.lifecycle.request_stop()  # A pool's stop counts as that of each worker.
            else:
                child.lifecycle.stop(STOPPED)
            if is_ordered:
                await child.wait_ended()
        if cell.child_cells and not is_ordered:
            await next(iter(cell.child_cells)).wait_ended()
            for child in cell.list_youngest_first():
                if child.stop_reason is not None:
                    await child.wait_ended()


async def drain_tree(cell: Cell) -> None:
    """Stop an actor after its queued messages, and then its children in the same way."""
    if cell.stop_reason is None:
        _start_drain(cell)
    await cell.wait_ended()


def _start_drain(cell: Cell) -> None:
    if cell.awaits_decision_about_parent:
        cell.lifecycle.stop(FAILED)  # Its parent is stopping, and decides nothing any more.
    elif cell.keeps_children:  # A pool drains all its workers at once.
        for member in _with_workers(cell):
            if member.stop_reason is None:
                member.lifecycle.drain_children_too()
        cell.stop(drain=True)
    elif cell.can_end_at_once and not cell.has_children_elsewhere:
        # Waiting for a turn of each idle actor would use up the timeout of a large system.
        lifecycle = cell.lifecycle
        lifecycle.request_stop()
        lifecycle.advance()
    else:
        drain_with_children(cell)


def drain_with_children(cell: Cell) -> None:
    """Begin what `drain_tree` does, with a marker behind the actor's queued messages."""
    cell.lifecycle.drain_children_too()
    cell.stop(drain=True)


async def drain_children(cell: Cell) -> None:
    """Let the children handle their messages and stop, the youngest first."""
    for _ in range(ROUNDS_MAX):
        if not (cell.has_children_elsewhere and await cell._start_round_elsewhere()):
            break
    while cell.child_cells:
        for child in cell.list_youngest_first():
            await drain_tree(child)


def kill(root: Cell) -> None:
    """End an actor now. Its children are killed first, then its handler or hook is cancelled."""
    pending = [(root, False)]  # A chain of actors may be deeper than Python's recursion limit.
    while pending:
        cell, has_killed_children = pending.pop()
        if has_killed_children:
            cell.lifecycle.cancel_killed()
        elif not cell.has_stopped:
            cell._free_if_idle()
            cell.lifecycle.begin_kill()
            pending.append((cell, True))
            pending.extend((child, False) for child in reversed(cell.list_youngest_first()))


def abandon(root: Cell) -> None:
    """End all actors at and below `root` that not even a kill has ended."""
    for cell in list_children_first(root):
        cell.lifecycle.abandon()


def crash(root: Cell, is_outside: Callable[[Any], bool]) -> None:
    """In a simulation, end an actor and all below it as the death of their process would."""
    for cell in list_children_first(root):
        cell.crash(is_outside)
