"""Lets a server wait until those who send it work have heard of its end.

Work that is on its way when a link ends may have run, as far as its sender knows. A link keeps the
order of messages, so no more work comes from a peer that has acknowledged the notification.
"""

from __future__ import annotations

import asyncio
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.errors import HolonError

HEARD_S = 5.0  # longer: a peer that stands still holds up the end; shorter: its calls are lost


class ListPeers:
    """Asks a server's actor for those who send it work. No message for the wire."""


async def give_last_notice(actor: ActorRef[Any], notice: Any) -> None:
    """Send a notification to the peers of an actor. Returns once the actor has handled all that
    they had sent before, or after `HEARD_S`.
    """
    peers = await _reply_of(actor, ListPeers()) or ()
    await asyncio.gather(*(_reply_of(peer, notice, actor) for peer in peers))
    await _reply_of(actor, ListPeers())  # waits behind their work


async def _reply_of(asked: ActorRef[Any], message: Any, sender: ActorRef[Any] | None = None) -> Any:
    try:
        return await asked.ask(message, HEARD_S, sender=sender)
    except HolonError:
        return None  # it is gone, or stands still
