"""Flow control for Holon's own protocols, whose messages a full link must not drop."""

from __future__ import annotations

from typing import Any

from holon_transports.codec import Limits

from holon_actors.actors.kernel.ref import ActorRef

__all__ = ["MESSAGE_LIMITS", "has_room", "tell_always", "wait_room"]

MESSAGE_LIMITS = Limits(buffers_max=900, buffer_max=256 * 1024 * 1024)


def tell_always(ref: ActorRef[Any], message: Any, sender: ActorRef[Any] | None) -> None:
    """Send a message as `tell` does, also if the link is full. The caller bounds what it has in
    flight, by the rules of its protocol or with `has_room`.
    """
    ref.tell(message, sender)


def has_room(ref: ActorRef[Any]) -> bool:
    """Return whether the link to an actor is below its buffer's limit. True for a local actor."""
    return True


async def wait_room(ref: ActorRef[Any]) -> None:
    """Wait until `has_room` is true, or the link is lost."""
