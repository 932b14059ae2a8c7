"""Picks out the tells of the program, for the stops that wait for them or report them.

An ask has a caller who learns of its failure. A tell has none, so its loss would be silent.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.inspection.log import is_own
from holon_actors.actors.kernel.mailbox import is_marker, is_own_message, opened
from holon_actors.actors.kernel.running import is_of_holon

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.ref import ActorRef


def is_of_program(message: object, sender: ActorRef[Any] | None, recipient: ActorRef[Any]) -> bool:
    """Return whether a message is the program's work. That leaves out an actor's messages to
    itself, such as those of timers, and all that are of Holon's classes or for `/system`.
    """
    return not (is_of_holon(type(message)) or sender == recipient or is_own(recipient.path))


def is_tell_of_program(item: Any, cell: Cell) -> bool:
    """Return whether an item of an actor's queue is a tell, and the program's work."""
    if is_marker(item) or is_own_message(item):
        return False
    message, sender, reply = opened(item)
    return reply is None and is_of_program(message, sender, cell)


def count_tells(items: Iterable[Any], cell: Cell) -> int:
    """Return how many of an actor's items are tells of the program."""
    return sum(is_tell_of_program(item, cell) for item in items)


def find_component(cell: Cell) -> Cell | None:
    """Return the actor with a strategy of its own that an actor is, or is below.

    That is a component, the parent of keyed actors, or an actor that is hosted for another node.
    """
    return next((above for above in cell.with_ancestors() if above.own_strategy is not None), None)
