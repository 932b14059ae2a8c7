"""The seam to whatever knows where the nodes are."""

from __future__ import annotations

from collections.abc import AsyncIterator
from dataclasses import dataclass
from typing import Any, Protocol

from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

__all__ = ["Change", "Discovery", "NodeAddress", "check_discovery"]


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
    """Nodes that are new or changed, and the addresses that are gone."""

    added: tuple[NodeAddress, ...] = ()
    removed: tuple[str, ...] = ()


class Discovery(Protocol):
    """Tells where nodes are, and tells others of the own node.

    Several watchers and nodes may use one discovery at a time.
    """

    def watch(self) -> AsyncIterator[Change]:
        """Yield all nodes first, perhaps none, and then each change.

        The first nodes come once the source has answered. While the source is out of reach, nothing
        comes, so that the nodes that are known stay in use. The iterator then goes on by itself. It
        never ends, and leaves nothing running when the wait for its next item is cancelled.
        """
        ...

    async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
        """Let others find a node, until `withdraw`. A source that is out of reach is told later."""
        ...

    async def withdraw(self, node: NodeAddress) -> None:
        """Let others find the node no more. Does nothing if it was not announced."""
        ...


def check_discovery(value: Any) -> None:
    """Raise `ConfigError` for what is no discovery, such as a list of addresses."""
    if not callable(getattr(value, "watch", None)):
        raise ConfigError(f"discovery={value!r}: a discovery, such as StaticDiscovery([...])")
