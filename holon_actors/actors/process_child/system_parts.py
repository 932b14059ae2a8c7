"""The parts of `self.system` in the process of an actor. They belong to the system that has spawned
the actor, which makes the calls.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from holon_actors.actors.cluster.cluster import Cluster
from holon_actors.actors.cluster.member import Member
from holon_actors.actors.kernel.events import Events, Subscription
from holon_actors.actors.kernel.groups import Groups
from holon_actors.actors.kernel.ref import ActorRef

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from holon_actors.actors.process_child.calling_system import CallingSystem

__all__ = ["ChildCluster", "ChildEvents", "ChildGroups"]


class ChildGroups(Groups):
    """The groups of the system or of its cluster. `path` is their attribute of the system."""

    __slots__ = ("_child", "_path")

    def __init__(self, system: CallingSystem, path: str = "groups") -> None:
        super().__init__(system)
        self._path = path
        self._child = system

    def join(self, name: str, ref: ActorRef[Any]) -> None:
        self._child.call(f"{self._path}.join", name, ref)

    def leave(self, name: str, ref: ActorRef[Any]) -> None:
        self._child.call(f"{self._path}.leave", name, ref)

    def members(self, name: str) -> list[ActorRef[Any]]:
        found: list[ActorRef[Any]] = self._child.call(f"{self._path}.members", name)
        return found

    def names(self) -> list[str]:
        found: list[str] = self._child.call(f"{self._path}.names")
        return found

    def subscribe(self, name: str, ref: ActorRef[Any]) -> None:
        self._child.call(f"{self._path}.subscribe", name, ref)

    def unsubscribe(self, name: str, ref: ActorRef[Any]) -> None:
        self._child.call(f"{self._path}.unsubscribe", name, ref)


class ChildCluster(Cluster):
    """The cluster membership of the system."""

    def __init__(self, system: CallingSystem) -> None:
        super().__init__(system)
        self._child = system

    @property
    def members(self) -> list[Member]:
        found: list[Member] = self._child.call("cluster.members")
        return found

    @property
    def groups(self) -> Groups:
        return ChildGroups(self._child, "cluster.groups")

    async def join(self, endpoint: str | Sequence[str], timeout: float = 5.0) -> None:
        await self._child.call_async("cluster.join", endpoint, timeout)

    async def leave(self, timeout: float = 5.0) -> None:
        await self._child.call_async("cluster.leave", timeout)

    def down(self, member: Member | str) -> None:
        self._child.call("cluster.down", member)


class ChildEvents(Events):
    """The events of the system, and those of the actors in this process."""

    __slots__ = ("_child",)

    def __init__(self, system: CallingSystem) -> None:
        super().__init__(system)
        self._child = system

    def subscribe(
        self, types: type | tuple[type, ...], listener: Callable[[Any], object] | ActorRef[Any]
    ) -> Subscription:
        subscription = super().subscribe(types, listener)
        self._renew()
        return subscription

    def _remove(self, subscription: Subscription) -> None:
        super()._remove(subscription)
        # Not now: the garbage collector may have ended a stream while an item is being encoded.
        self._child.loop.call_soon_threadsafe(self._renew)

    def _renew(self) -> None:
        self._child.subscribe_to(tuple(self._subscriptions))
