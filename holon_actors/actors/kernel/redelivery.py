"""Takes unread messages out of a mailbox, and queues messages that were accepted elsewhere.

A *cell* is the kernel's object for one actor. A *marker* is a signal that waits in the mailbox
behind the earlier messages, such as that of a drain.
"""

from __future__ import annotations

from itertools import islice
from typing import Any

from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.cell_base import open_queue
from holon_actors.actors.kernel.mailbox import (
    Envelope,
    OwnSource,
    capacity_of,
    copy_of,
    enveloped,
    is_marker,
    is_own_message,
    put_marker,
    put_own,
)
from holon_actors.actors.kernel.signals import Drained


def post_accepted(cell: Cell, envelope: Envelope) -> None:
    """Queue a message that was accepted earlier, so that a full mailbox must not reject it."""
    queue = cell._queue
    capacity = capacity_of(queue)
    if queue is None or capacity is None or len(queue) < capacity:
        message, sender, reply = envelope
        if reply is None:
            cell.tell(message, sender)
        else:
            cell._post(envelope)
        return
    put_own(queue, _with_current_trace(cell, envelope))
    cell._schedule()


def post_own_behind(cell: Cell, message: Any, source: OwnSource) -> None:
    """Queue a message as a timer does, but behind all unread messages, whatever their priority.

    No limit rejects or drops it. It is skipped if the previous message of `source` is still unread.
    """
    queue = None if source.is_queued else open_queue(cell)
    if queue is not None:
        source.is_queued = True
        put_marker(queue, (message, cell, None, source), last=False)
        cell._schedule()


def _with_current_trace(cell: Cell, envelope: Envelope) -> tuple[Any, ...]:
    """Return an envelope as an item of a cell's mailbox. Only a traced cell adds a trace."""
    _message, _sender, _reply, *trace = cell._envelope(None, None)
    return (*envelope, *trace)


def peek_unread_messages(cell: Cell, count_max: int) -> list[Any]:
    """Return the first messages of a mailbox, and leave them there."""
    return [enveloped(item)[0] for item in islice(cell._queue or (), count_max)]


def take_unread_messages(cell: Cell, *, only_before_drain: bool) -> list[Any]:
    """Remove and return the items of a mailbox, without signals and those of timers and pipes."""
    queue = cell._queue
    if queue is None:
        return []
    count = len(queue)
    if only_before_drain:  # Without a marker, the drain has passed all earlier messages.
        count = next((at for at, item in enumerate(copy_of(queue)) if is_drain_marker(item)), 0)
    items = [queue.popleft() for _ in range(count)]
    return [item for item in items if not is_marker(item) and not is_own_message(item)]


def is_drain_marker(item: Any) -> bool:
    """Return whether an item of a mailbox is the marker of a drain."""
    return is_marker(item) and isinstance(item[0], Drained)
