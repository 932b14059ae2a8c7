"""The methods of `self.system` in an actor's process that call the system of the parent process."""

from __future__ import annotations

import asyncio
import pickle
from collections.abc import Callable, Sequence
from typing import Any

from holon_actors.actors._shutdown import ShutdownReport
from holon_actors.actors.cluster.cluster import Cluster
from holon_actors.actors.cluster.events import Member
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.events import Events, Subscription
from holon_actors.actors.kernel.groups import Groups
from holon_actors.actors.kernel.lifecycle import spawning
from holon_actors.actors.kernel.pools import PoolRef
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.snapshot import ActorSnapshot, SystemStatistics
from holon_actors.actors.process.pickling import packed_arguments
from holon_actors.actors.process.process_table import ProcessTable
from holon_actors.actors.process_child.parent_calls import ParentCalls
from holon_actors.actors.remote.peer import Peer
from holon_actors.actors.system import ActorSystem

# The parts of `self.system` in the process of an actor. They belong to the system that has spawned
# the actor, which makes the calls.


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


class _CallingTable(ProcessTable):
    """The processes of this process's actors, whose calls are passed on."""

    def __init__(self, system: CallingSystem) -> None:
        super().__init__(system)
        self._calling = system

    async def call(self, name: str, arguments: bytes) -> bytes:
        return await self._calling._calls().call_async(name, arguments)

    def report_actor(self, path: str, uid: int | None) -> None:
        self._calling.report_actor(path, uid)


class CallingSystem(ActorSystem):
    """A system whose users call the one that has spawned the actor of this process."""

    def __init__(self, name: str) -> None:
        super().__init__(name, attach=False)
        self.events = ChildEvents(self)
        self.groups = ChildGroups(self)
        self.cluster = ChildCluster(self)

    def _calls(self) -> ParentCalls:
        raise NotImplementedError

    def report_actor(self, path: str, uid: int | None) -> None:
        """Notify the parent process that an actor has started or, without `uid`, stopped."""
        raise NotImplementedError

    @property
    def _processes(self) -> ProcessTable:
        if self._process_table is None:
            self._process_table = _CallingTable(self)
        return self._process_table

    def call(self, name: str, /, *args: Any, **kwargs: Any) -> Any:
        """Have the system that has spawned the actor make a call, and return its result. Blocks
        this process until then. Raises what the call raises, and `UnpicklableActor`.
        """
        arguments = packed_arguments(name, args, kwargs)
        return pickle.loads(self._from_loop(self._calls().call, name, arguments))  # noqa: S301  # of a process of this program

    async def call_async(self, name: str, /, *args: Any, **kwargs: Any) -> Any:
        """Like `call`, without blocking."""
        calling = self._calls().call_async(name, packed_arguments(name, args, kwargs))
        if asyncio.get_running_loop() is not self.loop:
            crossing = asyncio.run_coroutine_threadsafe(calling, self.loop)
            return pickle.loads(await asyncio.wrap_future(crossing))  # noqa: S301  # as above
        return pickle.loads(await calling)  # noqa: S301  # as above

    def subscribe_to(self, types: tuple[type, ...]) -> None:
        """Have the events of these classes sent to this process."""
        self._on_loop(self._calls().subscribe, types)

    def spawn(self, cls: type[Actor], *args: Any, **options: Any) -> ActorRef[Any]:
        spawning.check_class(cls)
        spawned: ActorRef[Any] = self.call("spawn", cls, *args, **options)
        return spawned

    def spawn_pool(self, cls: type[Actor], *args: Any, **options: Any) -> PoolRef[Any]:
        spawning.check_class(cls)
        return self._as_pool(self.call("spawn_pool", cls, *args, **options))

    def _as_pool(self, ref: ActorRef[Any]) -> PoolRef[Any]:
        raise NotImplementedError

    async def spawn_remote(
        self, endpoint: str, cls: type[Actor], *args: Any, **options: Any
    ) -> ActorRef[Any]:
        spawned: ActorRef[Any] = await self.call_async(
            "spawn_remote", endpoint, cls, *args, **options
        )
        return spawned

    def lookup(self, path: str) -> ActorRef[Any] | None:
        found: ActorRef[Any] | None = self.call("lookup", path)
        return found

    def snapshot(self) -> list[ActorSnapshot]:
        taken: list[ActorSnapshot] = self.call("snapshot")
        return taken

    def statistics(self) -> SystemStatistics:
        counts: SystemStatistics = self.call("statistics")
        return counts

    async def connect(self, endpoint: str, timeout: float | None = None) -> Peer:
        peer: Peer = await self.call_async("connect", endpoint, timeout)
        return peer

    async def shutdown(self, timeout: float = 10.0) -> ShutdownReport:
        report: ShutdownReport = await self.call_async("shutdown", timeout)
        return report
