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

    That wait delays a stop only with `drain=True`. A `Supervisor` starts its next child after its
    `start_timeout`. A host that leaves the cluster but keeps running keeps its actors.

    **On the host.** `self.system` is the host's system. Children run there too, unless they are
    `Remote`, and the actor's shutdown time includes them. With `dispatcher="process"` it can have
    no children. Each host gets the arguments as they were at the spawn. Arrays are not copied, so
    do not modify them.

    **Messages.** A tell that cannot be serialized becomes a dead letter, and such an ask raises.
    `Bounded` and `Priority` apply only to the mailbox, which messages from the host may bypass.
    `Terminated` may overtake the actor's last messages to a third node, or to a `Remote` parent. If
    two scripts on one host define messages of the same name, neither is decoded, so define those in
    a module.

    **Failures.** `spawn` returns at once. An actor that fails to start is tried on each other host,
    before the parent's strategy decides. So is a `Supervisor` whose children fail to start. Any
    other restart stays on the host. If the actor asks one that can restart only after it, such as
    its parent, that restart waits for the ask's timeout or the shutdown time.

    If the link to the host is lost, the actor fails with `NodeUnreachable`, and `RESUME` restarts
    it too. Its messages in flight (at most 256) or stashed become dead letters with the reason
    "node-lost". Under `OneForAll` and `RestForOne`, one loss counts once. The old instance may
    still send messages for a while, but answers no ask.

    **Moves.** If the host shuts down, the actor and its descendants finish the work that they have
    begun, and what that work causes among them. The actor then restarts elsewhere without a
    failure, or stops if it is "temporary". Timers and the pipes from `started` are cancelled. New
    messages wait meanwhile, unless a deferred reply makes no progress without them. Up to 10,000
    may then wait on the host, where they count as stashed. The children of a descendant with
    `dispatcher="process"` are not waited for.

    A sibling that restarts with the actor, but is on another host, has its declared shutdown time,
    or else two thirds of the timeout. A local one has its shutdown time, but delays asks by at most
    half of `ask_timeout`. If their work is cancelled, their own system logs that.

    With `rebalance=True`, actors also move to a host that joins or returns, until the numbers of
    their class differ by at most one. A move that would stop a "temporary" child is left out. A
    pool with `PerNode` is balanced anyway.

    Raises `InvalidAddress` for an invalid endpoint, and `ConfigError` for other invalid values.
    """

    nodes: tuple[str, ...]
    requires: frozenset[str]
    dispatcher: str
    rebalance: bool = False

    def __init__(
        self,
        *nodes: str,
        requires: str | Iterable[str] = (),
        dispatcher: str = "loop",
        rebalance: bool = False,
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
        if not isinstance(rebalance, bool):
            raise ConfigError(f"Remote(rebalance={rebalance!r}): must be True or False")
        object.__setattr__(self, "nodes", nodes)
        object.__setattr__(self, "requires", checked_labels("Remote(requires", requires))
        object.__setattr__(self, "dispatcher", dispatcher)
        object.__setattr__(self, "rebalance", rebalance)

    def __repr__(self) -> str:
        parts = [repr(node) for node in self.nodes]
        if self.requires:
            parts.append(f"requires={sorted(self.requires)}")
        if self.dispatcher != "loop":
            parts.append(f"dispatcher={self.dispatcher!r}")
        if self.rebalance:
            parts.append("rebalance=True")
        return f"Remote({', '.join(parts)})"

    def _cell_kind(self, system: ActorSystem) -> Callable[..., Cell]:
        """Return the factory for the actor's cell. `spawn` calls this."""
        return system._placement.cell_kind(self)

    def _pool_kind(
        self, system: ActorSystem, cls: type[Actor], arguments: tuple[Any, Any]
    ) -> Callable[..., Cell]:
        """Return the factory for the cell of a pool with `PerNode`. `spawn_pool` calls this."""
        return system._placement.pool_kind(self, cls, arguments)
