"""What the links need of keyed actors, whose package is loaded only when a program uses them."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Protocol

from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.remote.conversations.proxies import AskerProxy

if TYPE_CHECKING:
    from holon_actors.actors.remote.conversations.conversation import Conversation


class KeyedHost(Protocol):
    """Takes a peer's messages for the keys of one name. An invalid key raises
    `RemoteProtocolError`.
    """

    @property
    def parent(self) -> ActorRef[Any]:
        """The parent of the keyed actors."""

    def make_ref(self, key: str) -> ActorRef[Any]:
        """Return the reference to a key."""

    def take_tell(self, key: str, message: Any, sender: ActorRef[Any] | None) -> None:
        """Deliver the message of a `tell`."""

    def take_ask(
        self, key: str, message: Any, sender: ActorRef[Any] | None, reply: AskerProxy
    ) -> None:
        """Deliver the message of an `ask`."""

    def take_send(
        self, key: str, message: Any, sender: ActorRef[Any] | None, reply: AskerProxy
    ) -> None:
        """Deliver the message of a `send`, and reply once the mailbox has it."""


class Lane(Protocol):
    """A host's end of the lane of a client."""

    def admit(self, number: int, name: str, key: str) -> bool:
        """Return whether to deliver a message. Raises `RemoteProtocolError`."""


class SessionObserver(Protocol):
    """Follows the sessions of a node. Unlike a subscriber to events, it misses none."""

    def is_voter(self, endpoint: str) -> bool:
        """Return whether this node lists a voter at an endpoint, in whatever state."""
        ...

    def note_session_up(self) -> None:
        """Note that a session has come up."""

    def note_session_end(self, conversation: Conversation) -> None:
        """Note the end of a session that was up, before its messages become dead letters."""
