"""Simulated nodes with an engine that has an actor system of its own, as in production."""

import asyncio
from functools import partial

import pytest

from holon_actors import DurableEngine, flow
from holon_actors.testing import Simulation
from tests.stored.kit import Account


@flow(durable=True)
async def deposit() -> int:
    return await Account.ref("ada").ask(Account.add(1))


async def work(sim, _system):
    async with DurableEngine(sim.store(), flows=[deposit]):
        await asyncio.Event().wait()


async def start_nodes(sim):
    sim.node("host").cluster.host(Account, store=sim.store())
    sim.node("worker", start=partial(work, sim))
    await asyncio.sleep(1)
    return DurableEngine(sim.store())


def test_an_engine_reaches_stored_actors_after_each_crash_of_its_node():
    async def scenario(sim):
        client = await start_nodes(sim)
        for total in range(1, 5):
            sim.crash("worker")
            sim.restart("worker")
            await asyncio.sleep(1)
            assert await client.execute(deposit) == total

    Simulation(seed=1, time_max=600).run(scenario)


def test_a_cut_of_a_node_holds_the_asks_of_its_engine():
    async def scenario(sim):
        client = await start_nodes(sim)
        sim.network.cut("worker", "host")
        job = await client.submit(deposit)
        await asyncio.sleep(20)
        assert (await client.describe(job.id)).info.status != "done"
        sim.network.heal()
        assert await job == 1

    Simulation(seed=1, time_max=600).run(scenario)


def test_a_failed_run_ends_although_a_cleanup_waits_for_actors():
    async def scenario(sim):
        await start_nodes(sim)
        raise LookupError

    with pytest.raises(LookupError) as raised:
        Simulation(seed=1, time_max=600).run(scenario)
    assert not hasattr(raised.value, "__notes__")
