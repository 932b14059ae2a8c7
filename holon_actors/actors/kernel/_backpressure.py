"""Backpressure: `send` waits here for room in a bounded mailbox."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from holon_actors.actors.kernel._gate import WAITING
from holon_actors.actors.kernel._ordering import note_request
from holon_actors.actors.kernel.mailbox import capacity_of

if TYPE_CHECKING:
    from holon_actors.actors.kernel._cell import Cell

__all__ = ["admit_senders", "wait_for_room"]


async def wait_for_room(cell: Cell, sender: object) -> None:
    """Wait until a bounded mailbox has room, or until its actor begins to end."""
    senders = cell._uncommon().senders
    cell._attended = True
    # Senders get room in the order in which they came. A new sender waits if others do. A sender
    # that was woken, but whose room was taken by a `tell`, goes back to the front.
    newcomer = True
    caller = cell._dispatcher.current
    while cell.is_alive and ((newcomer and senders) or _is_full(cell)):
        if cell._gate & WAITING:
            note_request(cell, sender)
        turn: asyncio.Future[None] = cell.system.loop.create_future()
        senders.insert(len(senders) if newcomer else 0, turn)
        newcomer = False
        if caller is not None:
            caller._awaited = cell
        try:
            await turn
        except asyncio.CancelledError:
            admit_senders(cell)  # this sender may have been given room: the next one gets it
            raise
        finally:
            if caller is not None:
                caller._awaited = None


def _is_full(cell: Cell) -> bool:
    queue = cell._queue
    capacity = capacity_of(queue)
    return queue is not None and capacity is not None and len(queue) >= capacity


def admit_senders(cell: Cell) -> None:
    """Wake as many waiting senders as the mailbox has room for."""
    rare, queue = cell._rare, cell._queue
    capacity = capacity_of(queue)
    if rare is None or queue is None or capacity is None:
        return
    room = capacity - len(queue)
    while rare.senders and room > 0:
        turn = rare.senders.pop(0)
        if not turn.done():
            turn.set_result(None)
            room -= 1
