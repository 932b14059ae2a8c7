"""The handler of an actor: `become`, `unbecome`, and an observer of its messages.

The dispatcher calls `cell._handler`, so an actor without an observer pays nothing for a message.
The instance of an observed actor is not changed: `Actor.tell` and `Actor.ask` look at the cell.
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
    """Sees the messages of actors, on the thread of each."""

    def handle(self, cell: Cell, handler: Handler, message: Any, sender: Any) -> Any:
        """Call `handler(message, sender)`, and return its result."""
        ...

    def sent(self, cell: Cell, recipient: ActorRef[Any], verb: str, message: Any) -> None:
        """Note a message that the actor sends by "tell" or "ask"."""
        ...


@dataclass(slots=True, eq=False)
class _Observed:
    """The handler of an observed actor."""

    observer: MessageObserver
    cell: Cell
    wrapped: Handler | None  # None: the actor's `receive`

    def __call__(self, message: Any, sender: Any) -> Any:
        handler = self.wrapped or self.cell._actor.receive  # type: ignore[union-attr]
        return self.observer.handle(self.cell, handler, message, sender)


def observe(cell: Cell, observer: MessageObserver | None) -> None:
    """Show the messages of the present instance to an observer, or with None no longer."""
    with cell._dispatcher.lock:  # against a `become` in the actor's thread
        cell._observer = observer
        _install(cell, _installed(cell))


def note_sent(cell: Cell, recipient: ActorRef[Any], verb: str, message: Any) -> None:
    """Show a sent message to the observer, unless another thread has just removed that."""
    observer = cell._observer
    if observer is not None:
        observer.sent(cell, recipient, verb, message)


def become(cell: Cell, handler: Handler) -> None:
    """See `Actor.become`."""
    behaviours = cell._uncommon().behaviours
    with cell._dispatcher.lock:
        behaviours.append(_installed(cell))
        _install(cell, handler)
    cell.end_batch()


def unbecome(cell: Cell) -> None:
    """See `Actor.unbecome`."""
    behaviours = cell._uncommon().behaviours
    if behaviours:
        ended = cell._handler  # its `__del__` may send a message, so it must outlive the lock
        with cell._dispatcher.lock:
            _install(cell, behaviours.pop())
        del ended
        cell.end_batch()


def _installed(cell: Cell) -> Handler | None:
    handler = cell._handler
    return handler.wrapped if type(handler) is _Observed else handler


def _install(cell: Cell, handler: Handler | None) -> None:
    observer = cell._observer
    cell._handler = handler if observer is None else _Observed(observer, cell, handler)
