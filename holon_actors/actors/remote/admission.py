"""Admission control: decides whether a node that sends a HELLO may have a link."""

from __future__ import annotations

from typing import TYPE_CHECKING

from holon_transports import Channel

from holon_actors.actors.errors import InvalidAddress
from holon_actors.actors.kernel.address import Address, check_name
from holon_actors.actors.remote.link_table import LinkTable
from holon_actors.actors.remote.packets import Greeting
from holon_actors.actors.remote.session import Phase

if TYPE_CHECKING:
    from holon_actors.actors.remote.node import Node

__all__ = ["Admission"]


class Admission:
    """The checks on an incoming HELLO."""

    __slots__ = ("_links", "_node")

    def __init__(self, node: Node, links: LinkTable) -> None:
        self._node = node
        self._links = links

    def objection(self, channel: Channel, greeting: Greeting) -> str | None:
        """Return the reason to refuse the node that sent `greeting`, or None."""
        name, endpoint = self._node.system.name, self._node.addresses.endpoint
        own = Greeting(name=name, endpoint=endpoint, incarnation=0, heartbeat_ms=0)
        objection = (
            greeting.objection(own)
            or _contradiction(greeting, channel.user)
            or self._conflict(greeting, channel.user)
        )
        if objection is not None or self._links.knows(greeting, endpoint):
            return objection
        settings = self._node.settings
        if len(self._links) >= settings.links_max:
            return "too many links (links_max)"
        conversations = self._node.conversations()
        opening = sum(c.session.phase is Phase.OPENING and not c.dialling for c in conversations)
        return (
            "too many handshakes in progress (openings_max)"
            if opening >= settings.openings_max
            else None
        )

    def _conflict(self, greeting: Greeting, user: str | None) -> str | None:
        """Return the reason why the greeting contradicts the state of this node and its links, or
        None.
        """
        addresses, endpoint = self._node.addresses, greeting.endpoint
        is_ours = endpoint in (addresses.endpoint, addresses.bound)
        if is_ours and greeting.incarnation != self._node.incarnation:
            return f"{endpoint} is the endpoint of this node, not of the caller"
        link = self._links.get(endpoint)
        peer = None if link is None else link.peer
        # With keys in use, a node cannot replace another user's node by claiming its endpoint.
        if user is not None and peer is not None and peer.name != greeting.name:
            return f"{endpoint} is the system {peer.name}, which is already connected"
        return None


def _contradiction(greeting: Greeting, user: str | None) -> str | None:
    """Return the reason why the greeting contradicts itself or the peer's key, or None. `user` is
    the owner of the key.
    """
    if user is not None and user != greeting.name:
        return f"the key belongs to {user}, but the node's name is {greeting.name}"
    try:
        check_name(greeting.name)
        address = Address.parse(f"holon://{greeting.name}@{greeting.endpoint}/user")
    except InvalidAddress as error:
        return str(error)
    same = address.endpoint == greeting.endpoint
    return None if same else f"{greeting.endpoint!r} is not a valid endpoint"
