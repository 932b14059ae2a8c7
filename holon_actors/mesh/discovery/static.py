"""Discovery from a fixed list of addresses, which never changes."""

import asyncio
from collections.abc import AsyncIterator, Iterable

from holon_actors.actors.remote.endpoints import checked_endpoint
from holon_actors.errors import ConfigError
from holon_actors.mesh.discovery.base import Change, NodeAddress


class StaticDiscovery:
    """A fixed list of nodes: `StaticDiscovery(["tcp://10.0.0.5:3000"])`.

    Raises `InvalidAddress` if an address is malformed, and `ConfigError` if an item is not an
    address.
    """

    def __init__(self, nodes: Iterable[str | NodeAddress]) -> None:
        if isinstance(nodes, str):
            nodes = [nodes]
        addresses = [NodeAddress(node) if isinstance(node, str) else node for node in nodes]
        for node in addresses:
            if not isinstance(node, NodeAddress):
                raise ConfigError(f"StaticDiscovery([{node!r}]): expected addresses of nodes")
            checked_endpoint(node.url)
        self.nodes = tuple({node.url: node for node in addresses}.values())

    async def watch(self) -> AsyncIterator[Change]:
        """See `Discovery`."""
        yield Change(self.nodes)
        await asyncio.Event().wait()

    async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
        """Do nothing: other nodes have their own lists."""

    async def withdraw(self, node: NodeAddress) -> None:
        """Do nothing."""
