"""Nodes that are members of a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Iterable
from contextlib import aclosing
from dataclasses import replace
from typing import Any

import pytest

from holon_actors import ActorSystem, ConfigError, Engine
from holon_actors.mesh import Change, MeshNode, NodeAddress, PeerDiscovery, Router
from holon_actors.testing import Simulation, eventually
from tests.mesh.discovery.conformance import Changing, Source, Watcher, double
from tests.support.waiting import until


class Renamed(PeerDiscovery):
    """Tells of the members by the names that the suite has for them, and not of the own system."""

    def __init__(self, cluster: Cluster) -> None:
        super().__init__(cluster.home)
        self._cluster = cluster

    async def watch(self) -> AsyncGenerator[Change]:
        names = self._cluster.names
        first = True
        async with aclosing(super().watch()) as changes:  # type: ignore[type-var]
            async for change in changes:
                added = [replace(n, url=names[n.url]) for n in change.added if n.url in names]
                removed = [names[url] for url in change.removed if url in names]
                if first or added or removed:
                    yield Change(tuple(added), tuple(removed))
                first = False


class Cluster:
    """A system for each node, all in one cluster."""

    def __init__(self, home: ActorSystem) -> None:
        self.home = home
        self.names: dict[str, str] = {}  # what the suite calls a member, by its address
        self._systems: dict[str, ActorSystem] = {}

    def discovery(self) -> PeerDiscovery:
        return Renamed(self)

    async def put(self, nodes: Iterable[NodeAddress]) -> None:
        wanted = [node.url for node in nodes]
        for url in {*self._systems} - {*wanted}:
            await self._systems.pop(url).shutdown()
        for url in wanted:
            if url not in self._systems:
                system = ActorSystem("member", bind="tcp://127.0.0.1:0")
                self._systems[url] = await system.__aenter__()
                self.names[f"tcp://{system.endpoint}"] = url
                await system.cluster.join(f"tcp://{self.home.endpoint}")
        await until(lambda: self._present() == {*wanted})

    def _present(self) -> set[str]:
        members = self.home.cluster.members
        alive = {str(member.address) for member in members if member.state == "alive"}
        return {self.names[address] for address in alive if address in self.names}


@pytest.fixture
async def source() -> AsyncIterator[Source]:
    async with ActorSystem("home", bind="tcp://127.0.0.1:0") as home:
        cluster = Cluster(home)
        yield cluster
        await cluster.put([])


@pytest.mark.system
class TestPeerDiscovery(Changing):
    """Over real links."""


async def serve(system: ActorSystem) -> None:
    engine = Engine(system=system)
    options: dict[str, Any] = {"discovery": PeerDiscovery(system), "engine": engine}
    if system.name != "n1":
        await system.cluster.join("sim://n1")
    await MeshNode(
        "calculator", system=system, instance=system.name, flows=[double], **options
    ).start()


def test_each_member_calls_the_nodes_of_the_others() -> None:
    async def scenario(sim: Simulation) -> None:
        names = ["n1", "n2", "n3"]
        for name in names:
            sim.node(name, start=serve)
        client = sim.node("client")
        async with Router(discovery=PeerDiscovery(client), system=client) as router:
            await client.cluster.join("sim://n1")
            await eventually(lambda: {*names} <= {*router._table.nodes}, within=30.0)
            assert await router.call("double", 4) == 8

    Simulation(1).run(scenario)


@pytest.mark.slow
def test_a_member_stays_until_the_cluster_has_declared_it_down() -> None:
    async def scenario(sim: Simulation) -> None:
        systems = [sim.node(f"n{number}") for number in range(5)]
        for system in systems[1:]:
            await system.cluster.join("sim://n0")
        watcher = Watcher(PeerDiscovery(systems[0]))
        members = {f"sim://n{number}" for number in range(5)}
        while {*watcher.known} != members:
            await watcher.next()
        coming = watcher.coming()
        sim.pause("n4")
        await eventually(lambda: "suspect" in {m.state for m in systems[0].cluster.members}, 10.0)
        sim.resume("n4")
        await eventually(lambda: {m.state for m in systems[0].cluster.members} == {"alive"}, 10.0)
        await asyncio.sleep(1.0)
        assert not coming.done()
        sim.crash("n4")
        assert await coming == Change(removed=("sim://n4",))
        await watcher.close()

    Simulation(1).run(scenario)


@pytest.mark.system
async def test_a_node_outside_of_the_cluster_is_refused_with_the_way_in() -> None:
    async with ActorSystem("app", bind="tcp://127.0.0.1:0") as system:
        node = MeshNode("calculator", port=0, discovery=PeerDiscovery(system))
        with pytest.raises(ConfigError, match=r"MeshNode\('calculator', system=system\)"):
            await node.start()
        # Nobody else would end what the node has started: its port is free again.
        async with ActorSystem("next", bind=f"tcp://{node.system.endpoint}") as following:
            assert following.endpoint == node.system.endpoint
