"""Lets a server that shuts down wait until its peers have stopped sending it work.

If a link closes while work is on its way, the sender cannot know whether that work has run. So the
server first notifies its peers. A link keeps the order of messages, so no more work comes from a
peer that has acknowledged the notification.
"""

from __future__ import annotations

import asyncio
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.errors import HolonError

# How long to wait for an acknowledgement. With a longer time, a stalled peer holds up the shutdown.
# With a shorter one, the calls of that peer are lost.
HEARD_S = 5.0


class ListPeers:
    """Asks a server's actor for the peers that send it work. It never leaves the process."""


async def give_last_notice(actor: ActorRef[Any], notice: Any) -> None:
    """Send a notification to the peers of an actor. Returns once the actor has handled all that
    they had sent before, or after `HEARD_S`.
    """
    peers = await _reply_of(actor, ListPeers()) or ()
    await asyncio.gather(*(_reply_of(peer, notice, actor) for peer in peers))
    await _reply_of(actor, ListPeers())  # this request queues behind the work of the peers


async def _reply_of(asked: ActorRef[Any], message: Any, sender: ActorRef[Any] | None = None) -> Any:
    try:
        return await asked.ask(message, HEARD_S, sender=sender)
    except HolonError:
        return None  # the actor is gone or stalled
