"""The link to one peer: its present session, and the next session when the peer restarts.

A HELLO does not end a working session, as the HELLO may be an old packet that was delayed. A second
conversation, the candidate, answers the HELLO. The candidate replaces the present conversation only
when its own session is up, which takes a live peer.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from holon_transports import Channel

from holon_actors.actors.remote.session import Phase

if TYPE_CHECKING:
    from holon_actors.actors.remote.conversation import Conversation
    from holon_actors.actors.remote.packets import Greeting, Packet

__all__ = ["Link"]


class Link:
    """The link to the peer at `endpoint`."""

    __slots__ = ("candidate", "current", "dialled", "endpoint", "expected", "heard_by", "key")

    def __init__(self, key: str, endpoint: str) -> None:
        self.key = key  # its key in `LinkTable`
        self.endpoint = endpoint
        self.expected = ""  # the name of the system that should be there
        self.dialled: Channel | None = None
        self.heard_by: Channel | None = None  # carried the last packet of a session that is up
        self.current: Conversation | None = None
        self.candidate: Conversation | None = None

    @property
    def empty(self) -> bool:
        """True if the link has no conversation."""
        return self.current is None and self.candidate is None

    @property
    def peer(self) -> Greeting | None:
        """The greeting of the peer, if the session is up."""
        current = self.current
        up = current is not None and current.session.phase is Phase.UP
        return current.session.peer if current is not None and up else None

    def conversation_for(self, packet: Packet) -> Conversation | None:
        """Return the conversation for a HELLO, or None if the HELLO needs a new conversation."""
        current = self.current
        if current is None:
            return None
        session = current.session
        if session.phase is Phase.OPENING or session.peer_nonce == packet.source:
            return current
        return self.candidate

    def objection(self, name: str) -> str | None:
        """Return the reason why a system called `name` cannot be reached by this link, or None."""
        peer: Greeting | None = self.current.session.peer if self.current is not None else None
        if peer is not None and name not in ("", peer.name):
            return f"{self.endpoint} is the system {peer.name}, not {name}"
        if peer is None and self.dialled is not None and name and self.expected not in ("", name):
            return f"{self.endpoint} is being dialled as the system {self.expected}, not {name}"
        return None
