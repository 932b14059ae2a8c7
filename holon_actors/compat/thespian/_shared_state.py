"""The state that the Thespian actors of a system share: capabilities, global names, dead letters.

A *capability* is a named property of the system, which an actor class can require. A *global name*
lets any actor find one actor by that name. A *dead letter* is a message that could not be
delivered. An *adapter* is the Holon actor that runs a Thespian actor.

Used only on the system's event loop.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors import ActorRef, ActorSystem, DeadLetter
from holon_actors.compat.thespian import messages
from holon_actors.compat.thespian._instance import check_capabilities
from holon_actors.compat.thespian._pickling import (
    Sealed,
    label_of,
    opened_if_possible,
    sealed,
)
from holon_actors.compat.thespian._worker import Envelope, Parcel
from holon_actors.compat.thespian.address import address_of
from holon_actors.compat.thespian.errors import NoCompatibleSystemForActor

if TYPE_CHECKING:
    from holon_actors.compat.thespian._adapter import Adapter


class SharedState:
    """Capabilities, global names and the handler of dead letters."""

    def __init__(self, system: ActorSystem) -> None:
        self.capabilities: dict[str, Any] = {
            "Python Version": tuple(sys.version_info),
            "Thespian Generation": messages.ThespianGeneration,
            "Thespian Version": "holon",
            "Thespian ActorSystem Name": system.name,
            "Thespian ActorSystem Version": 2,
            "Thespian Watch Supported": False,
            "AllowRemoteActorSources": "No",
        }
        self.processes = False  # true if each Thespian actor has a process of its own
        self.hides_loop = False  # true if no Thespian actor sees Holon's event loop
        self.is_forked = False  # true if the processes are copies of the program
        self.inherited: frozenset[int] = frozenset()  # see `_pickling`
        # This is true if there may be Holon actors too. The layer cannot tell when those are idle.
        self.mixed = False
        self.names: dict[str, ActorRef[Any]] = {}  # the actors by their global names
        self.adapters: dict[ActorRef[Any], Adapter] = {}
        # Asks all actors to exit; set by `Running`.
        self.shut_down: Callable[[], None] = lambda: None
        self._dead_letters: ActorRef[Any] | None = None  # the actor that handles dead letters
        self._system = system
        self._subscribed = False  # whether `_forward` gets the system's dead letters

    @classmethod
    def of(cls, system: ActorSystem) -> SharedState:
        """Return the shared state of a system. Made at the first use."""
        # Kept with the system, so that there is no table of systems in this module.
        shared: SharedState | None = vars(system).get("_thespian_state")
        if shared is None:
            shared = vars(system)["_thespian_state"] = cls(system)
        return shared

    def has_process(self, ref: ActorRef[Any]) -> bool:
        """Return whether `ref` is a living Thespian actor in a process of its own."""
        # The dict would compare a Thespian address with its key by building both their paths.
        adapter = self.adapters.get(address_of(ref).ref)
        return adapter is not None and adapter.has_process

    def for_event(self, message: Any) -> Any:
        """Return a message for one of Holon's events. A sealed one is opened only in a mixed
        system, because elsewhere the program cannot subscribe to events.
        """
        if self.mixed and isinstance(message, Sealed):
            return opened_if_possible(message.label, message.data)
        return message

    def update_capability(self, name: str, value: Any) -> None:
        """Set a capability, or remove it with None, and end the actors that the system no longer
        suits.
        """
        if value is None:
            self.capabilities.pop(name, None)
        else:
            self.capabilities[name] = value
        for adapter in list(self.adapters.values()):
            try:
                check_capabilities(adapter.kind, self.capabilities, adapter.requirements)
            except NoCompatibleSystemForActor:
                adapter.request_exit()

    def handle_dead_letters(self, handler: ActorRef[Any], enabled: bool) -> None:
        """Make `handler` the handler of dead letters, or remove it if it is the current one."""
        if enabled:
            self._dead_letters = handler
            if not self._subscribed:
                self._subscribed = True
                self._system.events.subscribe(DeadLetter, self._forward)
        elif self._dead_letters == handler:
            self._dead_letters = None

    def _forward(self, dead_letter: DeadLetter) -> None:
        """Pass a dead letter of Holon to the Thespian handler of dead letters, if there is one."""
        handler = self._dead_letters
        if handler is None:
            return
        message = dead_letter.message
        sender = dead_letter.sender
        recipient = dead_letter.recipient
        if isinstance(message, Parcel) and sender is not None:
            # The process of an actor has died, and the sender of the parcel is the actor's adapter.
            recipient = sender
            envelope = Envelope.from_bytes(message.envelope)
            sender = envelope.sender
            message = sealed(envelope.label, message.content)
        if issubclass(label_of(message).base, messages.ActorSystemMessage):
            return
        if isinstance(message, Sealed) and not self.has_process(handler):
            message = opened_if_possible(message.label, message.data)
        handler.tell(messages.DeadEnvelope(address_of(recipient), message), sender)

    def forget(self, ref: ActorRef[Any]) -> None:
        """Remove an actor that is ending, with its global name and its role for dead letters."""
        self.adapters.pop(ref, None)
        self.handle_dead_letters(ref, False)
        for name in [name for name, named in self.names.items() if named == ref]:
            del self.names[name]

    def next_alarm(self) -> float | None:
        """Return the time of the next `WakeupMessage` on the system's clock, or None."""
        return min(
            (due for adapter in self.adapters.values() for due in adapter.alarms), default=None
        )
