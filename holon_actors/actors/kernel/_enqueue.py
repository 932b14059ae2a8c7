"""The unread messages of an actor: the first message, the queue, and messages that found no room.

An actor gets its queue with its second message. The very first message waits in a slot of the cell,
because many actors never get another. Other threads may call `tell` meanwhile, so the queue is made
and removed under the dispatcher's lock.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import MailboxFull
from holon_actors.actors.kernel._state import State
from holon_actors.actors.kernel._thread_asks import reject_anywhere
from holon_actors.actors.kernel.mailbox import Queue, capacity_of, is_marker, opened
from holon_actors.actors.kernel.reasons import MAILBOX_FULL, STOPPED

if TYPE_CHECKING:
    from holon_actors.actors.kernel._cell import Cell


def first_queue(cell: Cell, item: Any) -> Queue | None:
    """Return the queue for an item whose actor had none. Returns None if the item has been dealt
    with: as the actor's first message, or as a dead letter.
    """
    with cell._dispatcher.lock:  # against other threads in here, and the end of the actor
        ended = cell._state is State.STOPPED
        if not ended:
            first = cell._first is None and not (cell._gate or cell._processed)
            if cell._queue is not None or not first:
                return spill(cell)
            cell._first = item
    if ended:
        message, sender, answer = opened(item)
        if answer is None:
            cell.system.dead_letter(message, sender, cell, cell._reason or STOPPED)
        else:
            reject_anywhere(cell.system, answer, cell._ended_error())
    else:
        cell._schedule()
    return None


def spill(cell: Cell) -> Queue:
    """Return the queue, made if needed, with the first message in it. Call it with the dispatcher's
    lock held.
    """
    if cell._queue is None:
        cell._queue = deque()
    if cell._first is not None:
        cell._queue.append(cell._first)
        cell._first = None
    return cell._queue


def take_first(cell: Cell) -> Any:
    """Take the first message out of its slot. Returns None if the slot is empty."""
    with cell._dispatcher.lock:
        item, cell._first = cell._first, None
        return item


def take_unread(cell: Cell) -> tuple[Any, Queue | None]:
    """Take the first message and the queue away from an actor that ends. Nothing is left behind."""
    with cell._dispatcher.lock:
        first, cell._first = cell._first, None
        queue, cell._queue = cell._queue, None
    return first, queue


def refuse(cell: Cell, item: Any) -> None:
    """Reject an item, not always the newest, for which the mailbox has no room. A marker that was
    the oldest item is due, as no message is left before it.
    """
    if is_marker(item):
        cell.system._on_loop(cell._reach, item)
        return
    message, sender, answer = opened(item)
    if answer is None:
        cell.system.dead_letter(message, sender, cell, MAILBOX_FULL)
    else:
        full = MailboxFull(cell.address, capacity_of(cell._queue) or 0)
        reject_anywhere(cell.system, answer, full)
