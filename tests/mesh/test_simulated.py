"""Calls while nodes crash, pause and are cut off, over seeds of the simulation."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any

import pytest

from holon_actors import ActorSystem, Engine, flow
from holon_actors.mesh import MeshError, MeshNode, Router, StaticDiscovery
from holon_actors.serving import OutcomeUnknown
from holon_actors.testing import Simulation
from tests.support.soak import runs

SEEDS = range(runs(20, quick=1))
NODES = ["n1", "n2", "n3", "n4", "n5"]
CALLS = 40
ran: Counter[str] = Counter()


@flow(idempotent=True)
async def double(x: int) -> int:
    await asyncio.sleep(0.01)
    return 2 * x


@flow(idempotent=False)
async def charge(customer: str) -> str:
    ran[customer] += 1
    await asyncio.sleep(0.01)
    return customer


async def serve(system: ActorSystem) -> None:
    engine = Engine(max_concurrency=50, queue_size=50, system=system)
    flows = {"double": double, "charge": charge}
    await MeshNode(
        "calculator", system=system, instance=system.name, flows=flows, engine=engine
    ).start()


async def calls(router: Router, number: int, errors: list[BaseException]) -> None:
    """One caller, which goes on whatever happens."""
    for call in range(CALLS):
        name = f"{number}-{call}"
        assert await router.call("double", call, timeout=30.0) == 2 * call
        try:
            assert await router.call("charge", name, timeout=30.0) == name
        except OutcomeUnknown as error:
            errors.append(error)
        await asyncio.sleep(0.05)


async def torment(sim: Simulation) -> None:
    """One node at a time is killed, paused or cut off, and comes back."""
    for _ in range(4):
        victim = NODES[sim.draw("victim", len(NODES))]
        match sim.draw("fault", 3):
            case 0:
                sim.crash(victim)
                await asyncio.sleep(1.0)
                sim.restart(victim)
            case 1:
                sim.pause(victim)
                await asyncio.sleep(3.0)
                sim.resume(victim)
            case _:
                sim.network.isolate(victim)
                await asyncio.sleep(3.0)
                sim.network.heal()
        await asyncio.sleep(1.0)


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_no_idempotent_call_fails_and_no_other_runs_twice(seed: int) -> None:
    ran.clear()
    errors: list[Any] = []

    async def scenario(sim: Simulation) -> None:
        for name in NODES:
            sim.node(name, start=serve)
        discovery = StaticDiscovery([f"sim://{name}" for name in NODES])
        client = sim.node("client")
        router = Router(discovery=discovery, system=client)
        async with router, asyncio.TaskGroup() as tasks:
            tasks.create_task(torment(sim))
            for number in range(10):
                tasks.create_task(calls(router, number, errors))

    Simulation(seed).run(scenario)
    assert set(ran.values()) == {1}
    # Of the others only those fail that were under way at the victim.
    assert len(errors) <= 4 * 10


def test_a_service_that_nobody_can_reach_is_named_with_the_endpoints_tried() -> None:
    async def scenario(sim: Simulation) -> None:
        sim.node("n1", start=serve)
        router = Router(discovery=StaticDiscovery(["sim://n1"]), system=sim.node("client"))
        async with router:
            sim.crash("n1")
            with pytest.raises(MeshError, match=r"service 'double': .*; tried sim://n1"):
                await router.call("double", 1, timeout=10.0)

    Simulation(0).run(scenario)
