"""Lets a caller find the hosts of stored actors that no voter lists, as they have not joined.

The caller learns of them from the hosts that it has, and from the roster of a store on which it
hosts another name. It does not know their incarnations. So a *placeholder* stands for such a host
among its peers, until the host's first status.
"""

from collections.abc import Collection, Mapping

from holon_actors.actors.keyed.core.environment import Contact, NodeId
from holon_actors.actors.keyed.core.peers import Peer

# The incarnation of a placeholder. It exceeds that of every member, so it is never outdated.
ANY_INCARNATION = 1 << 62


class UnjoinedHosts:
    """What one caller knows of the hosts of one name."""

    def __init__(self) -> None:
        self.in_roster: Mapping[str, Contact] = {}  # By address. The shell sets this.
        self._named: Mapping[str, Contact] = {}  # What the hosts have said, by address.

    def find_contact(self, address: str) -> Contact | None:
        """Return how to dial a host, or None."""
        return self.in_roster.get(address) or self._named.get(address)

    def list_contacts(self) -> list[Contact]:
        """Return how to dial each host."""
        return list({**self._named, **self.in_roster}.values())

    def follow(self, peers: dict[NodeId, Peer], listed: Collection[NodeId]) -> list[NodeId]:
        """Drop the peers that are of no further use, and return the placeholders that are needed.

        `listed` has the hosts that the voters list.
        """
        linked = {node: peer for node, peer in peers.items() if peer.is_linked}
        registered = [peer.position for peer in linked.values() if peer.position.registration]
        # Without any link, the hosts that were named last are the only way back.
        if registered:
            self._named = {
                address: Contact(endpoint, system_name)
                for position in registered
                for address, endpoint, system_name in position.unjoined
            }
        # A host has one peer for each address, so two of them here would confuse their statuses.
        covered = {node.address for node in (*listed, *linked)}
        addresses = (address for address in {**self._named, **self.in_roster})
        needed = [
            NodeId(address, ANY_INCARNATION) for address in addresses if address not in covered
        ]
        for node, peer in list(peers.items()):
            is_of_roster = peer.position.registration or node.incarnation == ANY_INCARNATION
            if is_of_roster and not (peer.is_linked or node in listed or node in needed):
                del peers[node]
        return needed
