"""Actors that need several messages before they can start their work.

`initializing_messages` wraps the class's `receiveMessage`. The wrapper stores the initializing
messages in attributes, and holds back the other messages until all of them have arrived.
"""

import traceback
from collections.abc import Callable, Sequence
from functools import partial
from typing import Any, TypeVar

from holon_actors.compat.thespian._instance import attempt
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
            held_back = vars(self).setdefault("_before_init", [])
            if "_init_missing" not in vars(self):
                # The attributes whose initializing messages have not arrived yet.
                self._init_missing = {name for name, *_ in initset if vars(self).get(name) is None}
            arrived = _store(self, initset, msg, sender)
            is_handled = init_passthru or isinstance(msg, ActorSystemMessage)
            if is_handled:
                handle(self, msg, sender)
            # If this was the last missing message, the initialization is complete.
            if self._init_missing <= arrived:
                self._initialized = True
                try:
                    if initdone is not None:
                        getattr(self, initdone)()
                except Exception:
                    self._initialized = False  # the actor still waits for an initializing message
                    raise
            self._init_missing -= arrived
            if not (is_handled or arrived):
                held_back.append((msg, sender))
            while held_back and not self._init_missing:
                _handle_held_back(self, handle, *held_back.pop(0))
            return None

        cls.receiveMessage = receiveMessage  # type: ignore[method-assign]
        return cls

    return decorate


def _handle_held_back(
    actor: Actor, handle: Callable[..., Any], msg: Any, sender: ActorAddress
) -> None:
    """Attempt a held-back message twice, like any other. A failure is reported here and not raised,
    or it would count as a failure of the message that has completed the initialization.
    """
    error = attempt(actor, msg, sender, partial(handle, actor))
    if error is not None:
        actor._holon.failed(msg, sender, "".join(traceback.format_exception(error)), error)


def _store(actor: Any, initset: Sequence[Wanted], message: Any, sender: ActorAddress) -> set[str]:
    """Set the attributes for a message, and return their names."""
    names = set()
    for name, kind, *wants_sender in initset:
        if isinstance(message, kind):
            names.add(name)
            setattr(actor, name, message)
            if wants_sender and wants_sender[0]:
                setattr(actor, f"{name}_sender", sender)
    return names
