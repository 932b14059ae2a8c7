"""Waits that end on time."""

import asyncio

import pytest

from holon_actors import AskTimeout
from holon_actors.durable import Entity
from tests.durable.bank import Balance
from tests.durable.kit import simulated


class Sleeper(Entity[Balance]):
    async def receive(self, message: float, sender: object) -> None:
        await asyncio.sleep(message)


@pytest.mark.parametrize("offset", [-100, 100])
@simulated
async def test_the_timeout_of_an_ask_follows_the_clock_of_its_node(world, offset):
    node = await world.start(entities=[Sleeper])
    engine = world.engines[node]
    world.sim.skew(node, offset=offset)
    await asyncio.sleep(3)

    async def ask():
        await engine.ref(Sleeper, "a").ask(0)
        began = world.sim.time()
        with pytest.raises(AskTimeout):
            await engine.ref(Sleeper, "a").ask(8, timeout=5)
        return world.sim.time() - began

    assert await engine._runner.tasks.spawn(ask()) == pytest.approx(5, abs=0.1)


@simulated
async def test_the_waits_of_a_shutdown_for_an_unreachable_store_share_one_limit(world):
    step = world.step("long", seconds=100)
    node = await world.start(step)
    await world.client.submit(step)
    await world.until_ran("long")
    world.sim.network.cut(node, "store")
    engine, began = world.engines[node], world.sim.time()

    async def stop_as_a_server():
        await engine._runner.drain(1)
        await engine.shutdown(0)

    await asyncio.create_task(stop_as_a_server(), context=engine._runner.context.copy())
    assert 6 <= world.sim.time() - began < 7
