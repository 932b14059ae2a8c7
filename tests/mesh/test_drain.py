"""The order in which a node ends, in the simulation."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from typing import Any

import pytest

from holon_actors import ActorRef, Engine, flow
from holon_actors.mesh import (
    Change,
    MeshNode,
    NodeAddress,
    NoHealthyEndpoint,
    Router,
    StaticDiscovery,
    call,
)
from holon_actors.mesh.messages import Answered, CallFlow, CheckHealth
from holon_actors.serving import Code
from holon_actors.testing import Simulation
from tests.mesh.scripted import Listed

DELAY_S = 5.0
DISCOVERY = StaticDiscovery(["sim://n1"])
Scenario = Callable[[Simulation, MeshNode, Router, ActorRef[Any]], Awaitable[None]]


@flow
async def wait(seconds: float) -> str:
    await asyncio.sleep(seconds)
    return "done"


@flow
async def letters(text: str) -> AsyncIterator[str]:
    for letter in text:
        yield letter


def run(scenario: Scenario, discovery: Listed | None = None) -> None:
    """Run a scenario with a node, a router, and what a caller with old news would use."""

    async def main(sim: Simulation) -> None:
        system = sim.node("n1")
        node = MeshNode(
            "calculator",
            system=system,
            flows=[wait],
            engine=Engine(system=system),
            drain_delay=DELAY_S,
            discovery=discovery,
        )
        await node.start()
        client = sim.node("client")
        async with Router(discovery=StaticDiscovery(["sim://n1"]), system=client) as router:
            known = router._table.nodes[node.instance]
            await scenario(sim, node, router, known.ref)

    Simulation(1).run(main)


async def code_of(node: ActorRef[Any], seconds: float) -> str:
    answered: Answered = await node.ask(CallFlow(1, "wait", seconds), timeout=60.0)
    return answered.code


def test_a_node_that_ends_tells_others_then_waits_then_refuses_then_cancels() -> None:
    listed = Listed()

    async def scenario(_: Simulation, node: MeshNode, router: Router, old: ActorRef[Any]) -> None:
        loop = asyncio.get_running_loop()
        long = loop.create_task(code_of(old, 1_000.0))
        short = loop.create_task(code_of(old, 8.0))
        await asyncio.sleep(1.0)
        draining = loop.create_task(node.drain(10.0))
        await asyncio.sleep(1.0)
        # Told: routers, discovery, and whoever asks for its health.
        assert not router.describe()
        assert listed.withdrawn
        assert (await old.ask(CheckHealth(), timeout=1.0)).code == Code.DRAINING
        with pytest.raises(NoHealthyEndpoint, match=r"draining; tried sim://n1"):
            await router.call("wait", 0.0, timeout=0.1)
        # Those whose news is old still get an answer.
        assert await code_of(old, 0.0) == Code.OK
        await asyncio.sleep(DELAY_S)
        assert await code_of(old, 0.0) == Code.DRAINING
        assert await short == Code.OK
        assert not long.done()
        assert await draining == 1
        assert await long == Code.CANCELLED

    run(scenario, listed)


def test_who_stops_a_node_that_drains_waits_for_its_calls_too() -> None:
    async def scenario(_: Simulation, node: MeshNode, __: Router, old: ActorRef[Any]) -> None:
        loop = asyncio.get_running_loop()
        calling = loop.create_task(code_of(old, 20.0))
        await asyncio.sleep(1.0)
        draining = loop.create_task(node.drain())
        await asyncio.sleep(1.0)
        await node.stop()
        assert await calling == Code.OK
        assert await draining == 0
        await node.stop()

    run(scenario)


@flow(idempotent=False)
async def charge(cents: int) -> int:
    return cents


def test_a_call_of_a_router_that_hears_late_of_the_end_goes_to_another_node() -> None:
    async def scenario(sim: Simulation) -> None:
        systems = [sim.node(name, heartbeat=5.0) for name in ("n1", "n2")]
        leaving, staying = (
            MeshNode("till", system=system, flows=[charge], engine=Engine(system=system))
            for system in systems
        )
        found = StaticDiscovery(["sim://n1", "sim://n2"])
        client = sim.node("client", heartbeat=5.0)
        await leaving.start()
        async with (
            staying,
            Router(discovery=found, strategy="round-robin", system=client) as router,
        ):
            sim.network.clog("n1", "client", 2.0, one_way=True)
            stopping = asyncio.create_task(leaving.stop())
            stopping.add_done_callback(lambda _: sim.crash("n1"))  # its process ends
            await asyncio.sleep(1.0)
            calls = [router.call("charge", cents) for cents in range(4)]
            assert await asyncio.gather(*calls) == [0, 1, 2, 3]
            await stopping
            assert sim.time() < 3.0

    Simulation(1).run(scenario)


def test_a_router_that_does_not_answer_holds_a_node_back_only_briefly() -> None:
    async def scenario(sim: Simulation) -> None:
        system, client = (sim.node(name, heartbeat=3_600.0) for name in ("n1", "client"))
        node = MeshNode("till", system=system, flows=[charge], engine=Engine(system=system))
        await node.start()
        async with Router(discovery=DISCOVERY, system=client):
            sim.network.hold("client", "n1", one_way=True)
            await node.stop()
            assert sim.time() < 6.0
            sim.network.release("client", "n1", one_way=True)

    Simulation(1).run(scenario)


def test_a_discovery_that_does_not_answer_holds_no_node_back() -> None:
    class Silent(Listed):
        async def withdraw(self, node: NodeAddress) -> None:
            await asyncio.sleep(3_600.0)

    async def scenario(_: Simulation, node: MeshNode, router: Router, __: ActorRef[Any]) -> None:
        began = router.system.clock()
        assert await node.drain() == 0
        assert router.system.clock() - began < 20.0

    run(scenario, Silent())


def test_a_call_waits_for_a_node_that_is_about_to_start_or_to_come_back() -> None:
    async def main(sim: Simulation) -> None:
        loop = asyncio.get_running_loop()
        system = sim.node("n1")
        discovery = StaticDiscovery(["sim://n1"])
        async with Router(discovery=discovery, system=sim.node("client")) as router:
            for _ in range(2):
                calling = loop.create_task(router.call("wait", 0.0))
                await asyncio.sleep(2.0)
                assert not calling.done()
                node = MeshNode("s", system=system, flows=[wait], engine=Engine(system=system))
                await node.start()
                assert await calling == "done"
                await node.stop()
            began = loop.time()
            with pytest.raises(NoHealthyEndpoint, match="tried sim://n1"):
                await router.call("wait", 0.0)
            assert 5.0 <= loop.time() - began < 5.5

    Simulation(1).run(main)


def test_streams_and_hedged_calls_wait_for_a_node_too() -> None:
    async def main(sim: Simulation) -> None:
        loop = asyncio.get_running_loop()
        discovery = StaticDiscovery(["sim://n1"])

        async with Router(discovery=discovery, system=sim.node("client")) as router:

            async def read() -> list[object]:
                return [item async for item in router.stream("letters", "ab")]

            reading = loop.create_task(read())
            hedging = loop.create_task(router.hedge("wait", 0.0))
            await asyncio.sleep(2.0)
            system = sim.node("n1")
            engine = Engine(system=system)
            async with MeshNode("s", system=system, flows=[wait, letters], engine=engine):
                assert (await reading, await hedging) == (["a", "b"], "done")

    Simulation(1).run(main)


def test_a_call_learns_why_no_node_answers_before_its_deadline() -> None:
    async def main(sim: Simulation) -> None:
        discovery = StaticDiscovery(["sim://n1"])
        async with Router(discovery=discovery, system=sim.node("client")) as router:
            with pytest.raises(NoHealthyEndpoint, match="tried sim://n1"):
                async with asyncio.timeout(2.0):
                    await router.call("wait", 0.0, timeout=2.0)

    Simulation(1).run(main)


@pytest.mark.parametrize("discovery", [None, DISCOVERY])
def test_a_call_under_way_may_call_others_of_its_node_that_drains(
    discovery: StaticDiscovery | None,
) -> None:
    @flow
    async def outer() -> Any:
        await asyncio.sleep(10.0)
        return await call("wait", 1.0)

    async def main(sim: Simulation) -> None:
        system = sim.node("n1")
        node = MeshNode(
            "s",
            system=system,
            flows=[wait, outer],
            engine=Engine(system=system),
            discovery=discovery,
        )
        await node.start()
        async with Router(discovery=DISCOVERY, system=sim.node("client")) as router:
            calling = asyncio.ensure_future(router.call("outer"))
            await asyncio.sleep(5.0)
            assert await node.drain() == 0
            assert await calling == "done"

    Simulation(1).run(main)


def test_a_node_looks_for_others_while_it_is_announced() -> None:
    class Slow(StaticDiscovery):
        async def announce(self, node: NodeAddress, service: str, instance: str) -> None:
            await asyncio.sleep(2.0)

        async def watch(self) -> AsyncGenerator[Change]:
            await asyncio.sleep(2.0)
            yield Change()

    async def main(sim: Simulation) -> None:
        began, system = sim.time(), sim.node("n1")
        async with MeshNode(
            "s", system=system, engine=Engine(system=system), discovery=Slow(["sim://n1"])
        ):
            assert sim.time() - began < 3.0

    Simulation(1).run(main)
