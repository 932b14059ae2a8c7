"""Takes unread messages out of a mailbox, so that another actor can get them."""

from typing import Any

from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.mailbox import (
    copy_of,
    is_marker,
    is_own_message,
    opened,
)
from holon_actors.actors.kernel.signals import Drained, Signal


def peek_unread_messages(cell: Cell, count_max: int) -> list[Any]:
    """Return the first messages of a mailbox, and leave them there."""
    return [opened(item)[0] for item in cell.peek_queued(count_max)]


def take_unread_messages(cell: Cell, *, only_before_drain: bool) -> list[Any]:
    """Remove and return the items of a mailbox, without signals and those of timers and pipes."""
    if not cell.depth:
        return []
    queue = cell.ensure_queue()
    count = len(queue)
    if only_before_drain:  # Without a marker, the drain has passed all earlier messages.
        count = next((at for at, item in enumerate(copy_of(queue)) if is_drain_marker(item)), 0)
    items = [queue.popleft() for _ in range(count)]
    return [item for item in items if not is_marker(item) and not is_own_message(item)]


def take_stashed_messages(cell: Cell) -> list[Any]:
    """Like `take_unread_messages`, for the stash."""
    items = [item for item in cell.take_stash() if not is_own_message(item)]
    return [item for item in items if not isinstance(opened(item)[0], Signal)]


def is_drain_marker(item: Any) -> bool:
    """Return whether an item of a mailbox is the marker of a drain."""
    return is_marker(item) and isinstance(item[0], Drained)
