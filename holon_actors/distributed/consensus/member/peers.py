"""Knows where the other members are, and checks that a message comes from the right address.

A message names its sender, but any node can claim a name. So `Peers` compares the sender's endpoint
with the one that is known for that name. An *outsider* is a sender that is not in this member's
configuration, perhaps because that configuration is out of date.

A member at another address *proves its identity* in the handshake, by sending the id of the group's
log, which only members know.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.remote.endpoints import scheme_of
from holon_actors.distributed.consensus.client.request_sender import member_address, member_path
from holon_actors.distributed.consensus.core.configuration import Configuration

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem


class Peers:
    """References to the other members. Most come from the addresses in the configuration, which may
    be old. So `Peers` also keeps the address at which a member has proved its identity, and the
    last senders from outside of the configuration.
    """

    def __init__(self, system: ActorSystem, group: str, node: str) -> None:
        self._system = system
        self._group = group
        self._node = node
        self._path = member_path(group)
        # The other members at their addresses in the configuration, by name.
        self._refs: dict[str, ActorRef[Any]] = {}
        self._outsiders: dict[str, ActorRef[Any]] = {}
        # The members that have proved their identity from another address. These come before
        # `_refs`.
        self._proved: dict[str, ActorRef[Any]] = {}
        # The name of the member at each configured endpoint.
        self._by_endpoint: dict[str, str] = {}
        self._checked: dict[str, ActorRef[Any]] = {}  # senders that have passed the check

    def configure(self, configuration: Configuration) -> None:
        """Apply a new configuration."""
        self._checked.clear()
        for name, url in configuration.addresses:
            if name != self._node:
                address = member_address(self._group, name, url)
                if name in self._refs and self._refs[name].address != address:
                    self._proved.pop(name, None)
                self._refs[name] = self._system.ref(address)
                self._by_endpoint[address.endpoint or ""] = name
        member_names = {name for name, _ in configuration.addresses}
        for name in [name for name in self._refs if name not in member_names]:
            # The member may still have to be notified of its removal.
            self._outsiders.setdefault(name, self._refs.pop(name))
        for name in member_names:
            self._outsiders.pop(name, None)

    def ref(self, name: str) -> ActorRef[Any] | None:
        """Return the reference to a member, or None if its address is not known."""
        return self._proved.get(name) or self._refs.get(name) or self._outsiders.get(name)

    def has_moved(self, name: str, sender: ActorRef[Any]) -> bool:
        """True if a member is known at another address than the sender's."""
        expected = self._proved.get(name) or self._refs.get(name)
        return expected is not None and elsewhere(
            expected.address.endpoint, sender.address.endpoint
        )

    def show(self, name: str, sender: ActorRef[Any]) -> None:
        """Use the sender's address for a member that has proved its identity, whatever the
        configuration contains.
        """
        self._proved[name] = sender
        self._checked.clear()

    def objection(self, name: str, sender: ActorRef[Any] | None) -> str | None:
        """Return the reason why a message cannot come from member `name`, or None if it can."""
        if sender is None:
            return "the message has no sender"
        if self._checked.get(name) is sender:
            return None
        if sender.path != self._path:
            return f"the message comes from {sender.path}"
        expected = self._proved.get(name) or self._refs.get(name)
        if expected is not None:
            if elsewhere(expected.address.endpoint, sender.address.endpoint):
                return f"{name} is at {expected.address.endpoint}, not at {sender.address.endpoint}"
            self._checked[name] = sender
        else:
            self._outsiders[name] = sender
            while len(self._outsiders) > _OUTSIDERS_MAX:
                del self._outsiders[next(iter(self._outsiders))]
        return None

    def at(self, node: str) -> str | None:
        """Return the member at a node, given as `name@endpoint`."""
        _, _, endpoint = node.partition("@")
        return self._by_endpoint.get(endpoint)


def elsewhere(expected: str | None, actual: str | None) -> bool:
    """True if two endpoints are certainly different. A host may have several names, so TCP
    endpoints with host names may be the same one. Numeric addresses that differ are different, and
    so are two endpoints of another transport.
    """
    if expected is None or actual is None or expected == actual:
        return False
    are_numeric = _NUMERIC_ENDPOINT.fullmatch(expected) and _NUMERIC_ENDPOINT.fullmatch(actual)
    return bool(are_numeric) or scheme_of(expected) == scheme_of(actual) != "tcp"


_NUMERIC_ENDPOINT = re.compile(r"[0-9.]+:[0-9]+")

# The most members remembered from outside of the configuration. They may belong to a newer one.
_OUTSIDERS_MAX = 64
