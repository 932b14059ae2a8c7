"""Discovery through a cluster of actor systems, which needs no registry.

The cluster already knows its members, so each of them is reported as a possible node. A router
finds out by itself which members really run one.
"""

import asyncio
from collections.abc import AsyncIterator

from holon_actors.actors import ActorSystem, MemberEvent
from holon_actors.actors.remote.endpoints import endpoint_url
from holon_actors.errors import ConfigError
from holon_actors.mesh.discovery.base import Change, NodeAddress
from holon_actors.mesh.discovery.node_facts import with_peer
from holon_actors.mesh.discovery.told_nodes import ToldNodes


class PeerDiscovery:
    """Finds the members of the cluster that an actor system has joined with
    `system.cluster.join(...)`.

    Each member whose system has a node is found: `MeshNode(name, system=system)`. An unreachable
    member stays listed until the cluster declares it down.
    """

    def __init__(self, system: ActorSystem) -> None:
        self._system = system

    async def watch(self) -> AsyncIterator[Change]:
        """See `Discovery`."""
        told = ToldNodes()
        # The members are read again at each event, so one unread event is enough.
        async with self._system.events.stream(MemberEvent, capacity=1) as events:
            yield told.change_to(self._members()) or Change()
            async for _ in events:
                change = told.change_to(self._members())
                if change is not None:
                    yield change
        # The system has ended, so no change will come. A watch must not finish, so it waits for
        # ever.
        await asyncio.Event().wait()

    def _members(self) -> list[NodeAddress]:
        has_keys = self._system.security is not None
        return [
            NodeAddress(with_peer(member.address, member.name) if has_keys else member.address)
            for member in self._system.cluster.members
            if member.address is not None and member.state in ("alive", "suspect")
        ]

    async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
        """Do nothing, because members know each other. Raises `ConfigError` for a node that runs in
        a different actor system, where the members would not find it.
        """
        endpoint = self._system.endpoint
        if endpoint is None or endpoint_url(endpoint) != node.url.partition("?")[0]:
            raise ConfigError(
                f"PeerDiscovery: {node.url} is not the system that was given; "
                f"create the node with MeshNode({service!r}, system=system)"
            )

    async def withdraw(self, node: NodeAddress) -> None:
        """Do nothing: the system stays a member of its cluster."""
