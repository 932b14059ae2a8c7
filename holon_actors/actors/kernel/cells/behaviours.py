"""Replaces the handler of an actor: for `become` and `unbecome`, and to observe its messages.

The dispatcher calls `cell._handler`, or the actor's `receive` if that is None. `become` pushes the
current handler on a stack, and `unbecome` pops it. An *observer*, such as `holon trace`, is shown
each message. For that, `cell._handler` is set to a wrapper that passes the real handler to the
observer. The dispatcher therefore never has to check whether there is an observer. `Actor.tell` and
`Actor.ask` report sent messages to the cell's observer.

A *cell* is the kernel's object for one actor. A running turn of the dispatcher keeps the handler in
a local variable, so a change of the handler ends that turn with `cell.end_batch`.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any, Protocol, TypeAlias

from holon_actors.actors.kernel.cells.flags import BUSY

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
class _Observed:
    """The handler of an observed actor."""

    observer: MessageObserver
    cell: Cell
    wrapped: Handler | None  # None stands for the actor's `receive`.

    def __call__(self, message: Any, sender: Any) -> Any:
        handler = self.wrapped or self.cell._actor.receive  # type: ignore[union-attr]
        return self.observer.handle(self.cell, handler, message, sender)


def observe(cell: Cell, observer: MessageObserver | None) -> None:
    """Show the messages of the current instance to `observer`. None removes the observer."""
    with cell._dispatcher.lock:  # The actor's thread may be calling `become`.
        cell._observer = observer
        _install(cell, _installed(cell))


def note_sent(cell: Cell, recipient: ActorRef[Any], verb: str, message: Any) -> None:
    """Show a sent message to the observer, unless another thread has just removed the observer."""
    observer = cell._observer
    if observer is not None:
        observer.sent(cell, recipient, verb, message)


def replace_receive(cell: Cell, handler: Handler) -> None:
    """Give a new instance its first handler, to which `unbecome` returns at last."""
    cell._handler = handler


def get_handler(cell: Cell) -> Handler | None:
    """Return what the dispatcher calls for the next message, for `is_interrupted`."""
    return cell._handler


def is_interrupted(cell: Cell, handler: Handler | None) -> bool:
    """Return whether the kernel must act before a further message, or `handler` is replaced."""
    return bool(cell._flags & ~BUSY) or cell._handler is not handler


def become(cell: Cell, handler: Handler) -> None:
    """Install `handler`, and remember the current one for `unbecome`."""
    behaviours = cell._uncommon().behaviours
    with cell._dispatcher.lock:
        behaviours.append(_installed(cell))
        _install(cell, handler)
    cell.end_batch()


def unbecome(cell: Cell) -> None:
    """Return to the handler before the last `become`, if there is one."""
    behaviours = cell._uncommon().behaviours
    if behaviours:
        # Keep the old handler alive until the lock is released. Freeing it may run a `__del__` that
        # sends a message, and sending may need the same lock.
        old_handler = cell._handler
        with cell._dispatcher.lock:
            _install(cell, behaviours.pop())
        del old_handler
        cell.end_batch()


def _installed(cell: Cell) -> Handler | None:
    """Return the actor's handler, without the wrapper of an observer."""
    handler = cell._handler
    return handler.wrapped if type(handler) is _Observed else handler


def _install(cell: Cell, handler: Handler | None) -> None:
    observer = cell._observer
    cell._handler = handler if observer is None else _Observed(observer, cell, handler)
