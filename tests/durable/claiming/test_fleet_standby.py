"""Work that needs only one engine is left to the newest, and the others do it if those do not."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors.durable import Entity, Schedule
from holon_actors.persistence.rows import keys
from tests.durable.kit import all_rows, simulated


async def start_many(world, engines, *registered, **options):
    return [await world.start(*registered, **options) for _ in range(engines)]


@pytest.mark.slow
@pytest.mark.parametrize("is_stored", [False, True])
@pytest.mark.parametrize("dead", [1, 3])
@simulated
async def test_a_schedule_goes_on_while_the_newest_engines_are_dead(world, is_stored, dead):
    tick = world.step("tick")
    schedule = Schedule(tick, every="3s")
    nodes = await start_many(world, 5, tick, schedules=() if is_stored else schedule, lease="60s")
    if is_stored:
        await world.client.put_schedule(schedule)
    await world.until_ran("tick", 2)
    await asyncio.sleep(1)
    for node in nodes[-dead:]:
        world.sim.crash(node)
    await asyncio.sleep(14)
    times = [time.timestamp() - world.ran[0][1].timestamp() for _, time in world.ran]
    assert times == [0, 3, 6, 9, 12, 15]


@simulated
async def test_the_oldest_engine_fires_on_time_once_the_others_have_left(world):
    tick = world.step("tick")
    nodes = await start_many(world, 5, tick, schedules=Schedule(tick, every="5s"))
    await world.until_ran("tick")
    for node in nodes[1:]:
        await world.stop(node)
    await world.until_ran("tick", 2)
    assert (await world.sim.store().read([])).now - world.ran[1][1].timestamp() < 0.1


@simulated
async def test_what_has_expired_is_deleted_while_the_newest_engine_is_dead(world):
    step = world.step("step")
    nodes = await start_many(world, 3, step, retention="2s", lease="60s")
    await world.until(await world.client.submit("step", 1, id="old"), "done")
    world.sim.crash(nodes[-1])
    await asyncio.sleep(10)
    assert keys.head("old") not in await all_rows(world)


@dataclass
class Nothing:
    pass


@pytest.mark.slow
@simulated
async def test_many_hosts_handle_each_message_and_its_job_within_a_second(world):
    class Sender(Entity[Nothing]):
        def receive(self, message, sender):
            self.submit(step, message)

    step = world.step("step")
    await start_many(world, 6, step, entities=[Sender])
    await asyncio.sleep(1)
    for number in range(20):
        await world.client.ref(Sender, str(number)).send(number)
    await asyncio.sleep(1)
    assert sorted(value for _, value in world.ran) == [*range(20)]
