"""The public classes of pools: their reference, and the size `PerNode`."""

from __future__ import annotations

from collections.abc import Awaitable
from dataclasses import dataclass
from numbers import Integral
from typing import TypeVar

from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

M_contra = TypeVar("M_contra", contravariant=True)


@wire_named("holon.PerNode")
@dataclass(frozen=True)
class PerNode:
    """A pool size of `count` workers on each node that can run them.

    Use it as `system.spawn_pool(Worker, size=PerNode(2), dispatcher=Remote())`. `pool.size` is the
    current total, and `resize` takes another `PerNode`.

    A host that joins takes its share of the unread messages. With "consistent-hash" it takes its
    share of the keys instead, for new messages, and with "broadcast" it gets only new messages.

    The workers of a host that is lost or shuts down end, which does not count as a failure. Their
    unread messages go to the other workers, even if their mailboxes are full, and those of one key
    stay in order.
    Broadcasts and messages to a worker's own reference become dead letters instead. So do the
    messages in flight on a lost host, where an ask raises `NodeUnreachable`. A host that is only
    busy, or that leaves the cluster and keeps running, keeps its workers.

    `mailbox` applies to each worker. Without a host the pool waits, and keeps its messages in one
    such mailbox of its own. `stop(drain=True)` then waits too, unless there are no messages. With
    "first-free", all messages wait in the pool's mailbox.

    Raises `ConfigError` if `count` is not an integer of at least 1.
    """

    count: int

    def __post_init__(self) -> None:
        if not is_count(self.count):
            raise ConfigError(f"PerNode({self.count!r}): must be an integer of at least 1")


def is_count(size: object) -> bool:
    """Return whether `size` is an integer of at least 1."""
    return isinstance(size, Integral) and int(size) >= 1


class PoolRef(ActorRef[M_contra]):
    """The reference of a pool, from `ActorSystem.spawn_pool`."""

    __slots__ = ()

    @property
    def size(self) -> int:
        """The number of workers, without those that have stopped or are being removed."""
        raise NotImplementedError

    def resize(self, size: int | PerNode) -> Awaitable[None]:
        """Add or remove workers, without losing a message. Any thread may call this.

        A removed worker gets no further message, and stops when it has handled those that it has.
        Await the result to wait for that. With "consistent-hash", some keys move to another worker,
        which may start on a key before the previous worker has finished with it.

        `size` is a `PerNode` if the pool was spawned with one, and else a number. Raises
        `ConfigError` if it is of the other kind or below 1, `ActorStopped` if the pool has stopped,
        and the errors of `spawn`.

        A removed worker also finishes its stash and its deferred replies. It waits ten seconds for
        its `pipe_to_self` work, and does not wait for its children. An actor in a process can
        resize only the pools that it has spawned.
        """
        raise NotImplementedError
