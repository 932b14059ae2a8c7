"""The types of an actor's handler, and of what observes its messages.

An *observer*, such as `holon trace`, is shown each message. For that, the cell's handler is set to
a wrapper that passes the real handler to the observer. The dispatcher therefore never has to check
whether there is an observer. `Actor.tell` and `Actor.ask` report sent messages to it too.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.ref import ActorRef


Handler: TypeAlias = Callable[[Any, Any], Any]


class MessageObserver(Protocol):
    """Is shown the messages of actors. Its methods are called on the thread of the actor."""

    def handle(self, cell: Cell, handler: Handler, message: Any, sender: Any) -> Any:
        """Call `handler(message, sender)`, and return its result."""
        ...

    def sent(self, cell: Cell, recipient: ActorRef[Any], verb: str, message: Any) -> None:
        """Note a message that the actor sends by "tell" or "ask"."""
        ...


@dataclass(slots=True, eq=False)
class Observed:
    """The handler of an observed actor."""

    observer: MessageObserver
    cell: Cell
    wrapped: Handler | None  # None stands for the actor's `receive`.

    def __call__(self, message: Any, sender: Any) -> Any:
        handler = self.wrapped or self.cell.instance.receive  # type: ignore[union-attr]
        return self.observer.handle(self.cell, handler, message, sender)
