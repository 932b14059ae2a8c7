"""Errors in the data that a peer sends. The link is dropped, and the reason is logged."""

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.actors.remote.errors.RemoteProtocolError")
class RemoteProtocolError(HolonError):
    """The peer breaks the rules of the protocol. Its link is dropped."""


@wire_named("holon_actors.actors.remote.errors.PacketError")
class PacketError(RemoteProtocolError, ValueError):
    """The bytes are not a packet of this protocol."""
