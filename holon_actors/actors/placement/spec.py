"""Defines `Remote`, the value of `dispatcher=` for an actor that runs on another node.

This module is kept light, so that importing `Remote` does not load the rest of `placement`. The
kernel reaches that code through the two private methods of `Remote`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from holon_actors.actors.remote.endpoints import findable_endpoint
from holon_actors.actors.remote.settings import checked_labels
from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

if TYPE_CHECKING:
    from holon_actors.actors.kernel.actor import Actor
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.system import ActorSystem


@wire_named("holon.Remote")
@dataclass(frozen=True, init=False)
class Remote:
    """A dispatcher that runs an actor's instance on another node, its host.

    Use it as `system.spawn(Transcriber, dispatcher=Remote(requires="gpu"))`. The reference, the
    mailbox and the supervision stay in the spawning system, so they survive the loss of the host.

    The eligible hosts are the endpoints in `nodes`, or without them the alive members of the
    cluster, but never the spawning system. A host must have imported the class, which must be
    `@remotable`, and have all labels of `requires` in its `ActorSystem(labels=...)`. `dispatcher`
    is how the instance runs there. The actor goes to the host with the fewest actors of its class
    from this system. Without a host it waits, and keeps its messages.

    A restart stays on the host. If the link to the host is lost, the actor fails with
    `NodeUnreachable`, its messages in flight (at most 256) or stashed become dead letters, and a
    restart chooses a host again. If the host shuts down, the actor restarts elsewhere without a
    failure, and loses no message.

    Raises `InvalidAddress` for an invalid endpoint, and `ConfigError` for other invalid values.
    """

    nodes: tuple[str, ...]
    requires: frozenset[str]
    dispatcher: str

    def __init__(
        self, *nodes: str, requires: str | Iterable[str] = (), dispatcher: str = "loop"
    ) -> None:
        for node in nodes:
            if not isinstance(node, str):
                raise ConfigError(
                    f"Remote({node!r}): each node must be a string such as"
                    ' "tcp://10.0.0.5:7400"; pass a list as Remote(*nodes)'
                )
            findable_endpoint(node)
        if dispatcher not in ("loop", "thread", "process"):
            raise ConfigError(
                f'Remote(dispatcher={dispatcher!r}): must be "loop", "thread" or "process"'
            )
        object.__setattr__(self, "nodes", nodes)
        object.__setattr__(self, "requires", checked_labels("Remote(requires", requires))
        object.__setattr__(self, "dispatcher", dispatcher)

    def __repr__(self) -> str:
        parts = [repr(node) for node in self.nodes]
        if self.requires:
            parts.append(f"requires={sorted(self.requires)}")
        if self.dispatcher != "loop":
            parts.append(f"dispatcher={self.dispatcher!r}")
        return f"Remote({', '.join(parts)})"

    def _cell_kind(self, system: ActorSystem) -> Callable[..., Cell]:
        """Return the factory for the actor's cell. `spawn` calls this."""
        return system._placement.cell_kind(self)

    def _pool_kind(
        self, system: ActorSystem, cls: type[Actor], arguments: tuple[Any, Any]
    ) -> Callable[..., Cell]:
        """Return the factory for the cell of a pool with `PerNode`. `spawn_pool` calls this."""
        return system._placement.pool_kind(self, cls, arguments)
