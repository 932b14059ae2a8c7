"""The interface between the mesh and whatever knows where the nodes are.

A router watches a `Discovery` for changes of the set of nodes, and a node announces itself to one.
The other modules of this package implement it for a fixed list, DNS, Consul, etcd, multicast DNS
and a cluster of actor systems.
"""

from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any, Protocol

from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.mesh.discovery.base.NodeAddress")
@dataclass(frozen=True, slots=True)
class NodeAddress:
    """Where a node can be reached. `priority`, `weight` and `zone` are for the balancer."""

    url: str  # such as "tcp://127.0.0.1:3000"
    weight: float = 1.0
    priority: int = 0  # lower ones are used first
    zone: str = ""


@wire_named("holon_actors.mesh.discovery.base.Change")
@dataclass(frozen=True, slots=True)
class Change:
    """An update from a `Discovery`: the new or changed nodes, and the removed addresses."""

    added: tuple[NodeAddress, ...] = ()
    removed: tuple[str, ...] = ()


class Discovery(Protocol):
    """Finds nodes, and announces the local node to others.

    Several watchers and nodes may use one discovery concurrently.

    A discovery may also have the synchronous method `why_not_announced(node) -> str | None`. It
    returns None unless the node's last registration or renewal failed, and else the reason.

    If most nodes disappear within ten seconds, the registry may have lost its data. So a router
    keeps half of them for ten more seconds.
    """

    def watch(self) -> AsyncIterator[Change]:
        """Yield all nodes first, possibly none, and then each change.

        The first item comes once the source has responded. While the source is unreachable, nothing
        is yielded, so the known nodes stay in use; the iterator then resumes automatically. It
        never finishes, and leaves nothing running when the wait for its next item is cancelled.
        """
        ...

    async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
        """Register a node, until `withdraw`. If the source is unreachable, the node is registered
        later.
        """
        ...

    async def withdraw(self, node: NodeAddress) -> None:
        """Deregister a node. Does nothing if the node was not announced."""
        ...


def check_discovery(value: Any) -> None:
    """Raise `ConfigError` for what is no discovery, such as a list of addresses."""
    if not callable(getattr(value, "watch", None)):
        raise ConfigError(
            f"discovery={value!r}: expected a Discovery, such as StaticDiscovery([...])"
        )
