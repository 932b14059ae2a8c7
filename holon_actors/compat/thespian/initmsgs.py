"""Actors that need several messages before they can start their work."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, TypeVar

from holon_actors.compat.thespian.actor import Actor
from holon_actors.compat.thespian.address import ActorAddress
from holon_actors.compat.thespian.messages import ActorSystemMessage

__all__ = ["initializing_messages"]

C = TypeVar("C", bound=type[Actor])

# The attribute that gets the message, its class, and whether NAME_sender gets the sender.
Wanted = tuple[str, Any] | tuple[str, Any, bool]


def initializing_messages(
    initset: Sequence[Wanted], initdone: str | None = None, init_passthru: bool = False
) -> Callable[[C], C]:
    """Decorate an actor class that waits for one message of each class in `initset`.

    An item of `initset` is `(attribute, class)`, or `(attribute, class, True)` to have the sender
    in `attribute_sender` too. When all have arrived, the method called `initdone` runs, and then
    the actor gets the other messages that have arrived meanwhile. With `init_passthru` the actor
    gets all messages at once.
    """

    def decorate(cls: C) -> C:
        handle = cls.receiveMessage

        def receiveMessage(self: Any, msg: Any, sender: ActorAddress) -> Any:
            if vars(self).get("_initialized"):
                return handle(self, msg, sender)
            kept = vars(self).setdefault("_before_init", [])
            known = _store(self, initset, msg, sender)
            if init_passthru or isinstance(msg, ActorSystemMessage):
                handle(self, msg, sender)
            elif not known:
                kept.append((msg, sender))
            if all(name in vars(self) for name, *_ in initset):
                self._initialized = True
                if initdone is not None:
                    getattr(self, initdone)()
                while kept:
                    handle(self, *kept.pop(0))
            return None

        cls.receiveMessage = receiveMessage  # type: ignore[method-assign]
        return cls

    return decorate


def _store(actor: Any, initset: Sequence[Wanted], message: Any, sender: ActorAddress) -> bool:
    """Set the attributes for a message. Returns whether there are any."""
    known = False
    for name, kind, *more in initset:
        if isinstance(message, kind):
            known = True
            setattr(actor, name, message)
            if more and more[0]:
                setattr(actor, f"{name}_sender", sender)
    return known
