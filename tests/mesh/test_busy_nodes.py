"""A busy node keeps its calls, gets new ones last, and does not count as failing."""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import flow
from holon_actors.mesh import (
    CallTimeout,
    MeshNode,
    NodeAddress,
    NoHealthyEndpoint,
    Router,
    StaticDiscovery,
)
from holon_actors.testing import Simulation


async def _serve(sim: Simulation, name: str) -> None:
    @flow(idempotent=False)
    async def who(delay_s: float) -> str:
        await asyncio.sleep(delay_s)
        return name

    await MeshNode("who", instance=name, system=sim.node(name), flows={"who": who}).start()


@pytest.mark.parametrize(
    ("priority", "hash_key"), [(0, None), (0, "key"), (1, None)], ids=["even", "key", "standby"]
)
def test_calls_go_to_other_nodes_until_a_busy_node_responds(priority: int, hash_key: Any) -> None:
    async def scenario(sim: Simulation) -> None:
        for name in "ab":
            await _serve(sim, name)
        nodes = [NodeAddress("sim://a"), NodeAddress("sim://b", priority=priority)]
        async with Router(discovery=StaticDiscovery(nodes), system=sim.node("client")) as router:

            async def callees() -> set[str]:
                return {await router.call("who", 0, hash_key=hash_key) for _ in range(20)}

            before = await callees()
            busy = min(before)
            sim.busy(busy, 10.0)
            await asyncio.sleep(2)
            assert await callees() == {"a", "b"} - {busy}
            await asyncio.sleep(9)
            assert await callees() == before

    Simulation(1).run(scenario)


def test_the_only_node_keeps_its_calls_and_its_circuit_closed_while_it_is_busy() -> None:
    async def scenario(sim: Simulation) -> None:
        await _serve(sim, "a")
        async with Router(discovery=StaticDiscovery(["sim://a"]), system=sim.node("c")) as router:
            running = asyncio.create_task(router.call("who", 1.0))
            await asyncio.sleep(0.5)
            sim.busy("a", 15.0)
            await asyncio.sleep(2)
            for _ in range(8):
                with pytest.raises(CallTimeout):
                    await router.call("who", 0, timeout=1)
                [service] = router._table.callable_as("who")
                assert [view.breaker for view in service.balancer.endpoints()] == ["closed"]
            assert await router.call("who", 0) == "a"
            assert await running == "a"

    Simulation(1).run(scenario)


def test_a_call_waits_for_a_node_that_was_busy_when_the_router_started() -> None:
    async def scenario(sim: Simulation) -> None:
        await _serve(sim, "a")
        sim.busy("a", 20.0)
        async with Router(discovery=StaticDiscovery(["sim://a"]), system=sim.node("c")) as router:
            with pytest.raises(NoHealthyEndpoint, match="the node is busy"):
                # The first attempt to connect may end just before the node counts as busy.
                await router.call("who", 0, timeout=8)
            assert await router.call("who", 0) == "a"

    Simulation(1).run(scenario)
