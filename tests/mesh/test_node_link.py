"""A router's links follow what discovery tells."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from dataclasses import replace

import pytest

from holon_actors import ActorSystem, DeadLetter, Engine, flow
from holon_actors.mesh import (
    Change,
    MeshNode,
    NodeAddress,
    NoHealthyEndpoint,
    Router,
    ServiceNotFound,
    StaticDiscovery,
)
from holon_actors.mesh.node_link import NodeLink
from holon_actors.testing import Simulation
from tests.support.waiting import until

pytestmark = pytest.mark.system


class Told(StaticDiscovery):
    """Tells what the test puts into `changes`."""

    def __init__(self, *nodes: NodeAddress) -> None:
        super().__init__(nodes)
        self.changes: asyncio.Queue[Change] = asyncio.Queue()
        self.changes.put_nowait(Change(self.nodes))

    async def watch(self) -> AsyncIterator[Change]:
        while True:
            yield await self.changes.get()


@flow
def double(number: int) -> int:
    return 2 * number


@flow
async def twice(number: int) -> int:
    return 2 * number


@pytest.mark.usefixtures("patient_links")
async def test_a_node_with_another_weight_keeps_its_link() -> None:
    async with MeshNode("calculator", port=0, flows=[double]) as node:
        address = NodeAddress(node.endpoint)
        discovery = Told(address)
        async with Router(discovery=discovery) as router:
            assert await router.call("double", 1) == 2
            known = router._table.nodes[node.instance]
            discovery.changes.put_nowait(Change((replace(address, weight=3.0, zone="b"),)))
            await until(lambda: known.weight == 3.0)
            assert router._table.nodes[node.instance] is known
            assert known.connected
            assert await router.call("double", 2) == 4


@pytest.mark.usefixtures("patient_links")
async def test_calls_at_a_node_that_is_removed_finish() -> None:
    began, gate = asyncio.Event(), asyncio.Event()

    @flow
    async def wait() -> str:
        began.set()
        await gate.wait()
        return "done"

    async with (
        MeshNode("calculator", port=0, flows={"wait": wait}) as node,
        MeshNode("other", port=0) as other,
    ):
        discovery = Told(NodeAddress(node.endpoint), NodeAddress(other.endpoint))
        async with Router(discovery=discovery) as router:
            calling = asyncio.get_running_loop().create_task(router.call("wait"))
            await began.wait()
            discovery.changes.put_nowait(Change(removed=(node.endpoint,)))
            await until(lambda: {*router._table.nodes} == {other.instance})
            gate.set()
            assert await calling == "done"


def test_a_registry_that_loses_its_data_takes_no_service_away() -> None:
    names = [f"n{number}" for number in range(5)]
    addresses = [NodeAddress(f"sim://{name}") for name in names]

    async def main(sim: Simulation) -> None:
        for name in names:
            system = sim.node(name)
            engine = Engine(system=system)
            await MeshNode("s", system=system, instance=name, flows=[twice], engine=engine).start()
        discovery = Told(*addresses)
        async with Router(discovery=discovery, system=sim.node("client")) as router:
            known = router._table.nodes
            for address in addresses:
                discovery.changes.put_nowait(Change(removed=(address.url,)))
            await asyncio.sleep(5.0)
            assert len(known) == 3
            assert await router.call("twice", 2) == 4
            discovery.changes.put_nowait(Change(tuple(addresses[:3])))
            await asyncio.sleep(10.0)
            assert {*known} == {*names[:3]}  # the others were missing for long enough

    Simulation(1).run(main)


@pytest.mark.usefixtures("patient_links")
async def test_a_system_without_a_node_gets_one_message_until_it_has_one(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    letters: list[DeadLetter] = []
    tries = 0
    connect = NodeLink._connect

    def counted(link: NodeLink) -> None:
        nonlocal tries
        tries += 1
        connect(link)

    monkeypatch.setattr(NodeLink, "_connect", counted)
    async with ActorSystem("member", bind="tcp://127.0.0.1:0") as system:
        system.events.subscribe(DeadLetter, letters.append)
        discovery = StaticDiscovery([f"tcp://{system.endpoint}"])
        async with Router(discovery=discovery) as router:
            await until(lambda: tries == 4)
            async with MeshNode("calculator", system=system, flows=[double]) as node:
                await until(lambda: node.instance in router._table.nodes)
                assert await router.call("double", 1) == 2
                assert len(letters) == 1


class Failing(StaticDiscovery):
    """Fails now and then. After that it tells all nodes again."""

    def __init__(self, *sets: list[str]) -> None:
        super().__init__([])
        self.sets = [*sets]

    async def watch(self) -> AsyncIterator[Change]:
        yield Change(tuple(map(NodeAddress, self.sets.pop(0))))
        if self.sets:
            raise ConnectionError("the source is gone")


@pytest.mark.usefixtures("patient_links")
async def test_a_discovery_that_fails_or_ends_leaves_the_nodes_in_use() -> None:
    a, b, c = (MeshNode("s", port=0, flows={name: double}) for name in "abc")
    async with a, b, c:
        discovery = Failing([a.endpoint, b.endpoint], [b.endpoint, c.endpoint])
        async with Router(discovery=discovery) as router:
            kept = router._table.nodes[b.instance]
            assert await router.call("a", 1) == 2
            await until(lambda: {*router._table.nodes} == {b.instance, c.instance})
            assert router._table.nodes[b.instance] is kept
            assert [await router.call(name, 1) for name in "bc"] == [2, 2]


@pytest.mark.usefixtures("patient_links")
async def test_a_node_that_was_refused_is_used_once_the_other_has_left(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("holon_actors.mesh.node_link.RETRY_MAX_S", 0.05)
    first = MeshNode("s", port=0, instance="same", flows={"first": double})
    async with MeshNode("s", port=0, instance="same", flows={"second": double}) as second:
        await first.start()
        discovery = Told(NodeAddress(first.endpoint))
        async with Router(discovery=discovery) as router:
            assert await router.call("first", 1) == 2
            discovery.changes.put_nowait(Change((NodeAddress(second.endpoint),)))
            await first.stop()
            await until(lambda: "second" in router._table.flows)
            assert await router.call("second", 1) == 2


@pytest.mark.usefixtures("patient_links")
async def test_a_call_waits_for_the_first_answer_of_a_discovery() -> None:
    discovery = Told()
    discovery.changes.get_nowait()
    async with MeshNode("s", port=0, flows=[double]) as node:
        router = Router(discovery=discovery)
        starting = asyncio.ensure_future(router.start())
        await until(lambda: router._caller.actor is not None)
        with pytest.raises(NoHealthyEndpoint, match="discovery has not responded"):
            await router.call("double", 1, timeout=0.01)
        calling = asyncio.ensure_future(router.call("double", 1))
        discovery.changes.put_nowait(Change((NodeAddress(node.endpoint),)))
        assert await calling == 2
        await starting
        await router.stop()


@pytest.mark.usefixtures("patient_links")
async def test_who_calls_a_node_that_was_refused_learns_why() -> None:
    async with (
        MeshNode("s", port=0, instance="same", flows={"first": double}) as first,
        MeshNode("s", port=0, instance="same", flows={"second": double}) as second,
        Router(discovery=StaticDiscovery([first.endpoint, second.endpoint])) as router,
    ):
        unknown = {"first", "second"}.difference(router._table.flows).pop()
        with pytest.raises(ServiceNotFound, match="has the same instance name 'same'") as refused:
            await router.call(unknown, 1, timeout=0)
        (tried,) = refused.value.endpoints
        assert tried == (first if unknown == "first" else second).endpoint


@pytest.mark.usefixtures("patient_links")
async def test_a_node_learns_that_its_caller_is_gone() -> None:
    began, ended = asyncio.Event(), asyncio.Event()

    @flow
    async def wait() -> None:
        began.set()
        try:
            await asyncio.Event().wait()
        finally:
            ended.set()

    async with MeshNode("s", port=0, flows={"wait": wait}) as node:
        system = ActorSystem("caller")
        async with system:
            router = Router(discovery=StaticDiscovery([node.endpoint]), system=system)
            await router.start()
            calling = asyncio.get_running_loop().create_task(router.call("wait"))
            await began.wait()
            assert router._caller.actor is not None
            router._caller.actor.stop()  # as a process that is killed: nobody cancels the call
            await ended.wait()
            calling.cancel()
            await asyncio.wait([calling])
