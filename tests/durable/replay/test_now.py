"""`flows.now()` in durable functions, steps and entities, and outside of them."""

import asyncio
import time
from dataclasses import dataclass
from datetime import UTC, datetime

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, Entity
from holon_actors.storage.memory_store import MemoryStore
from tests.durable.kit import durable, simulated


@simulated
async def test_a_durable_function_gets_the_same_times_in_every_replay(world):
    seen = []
    slow, quick = world.step("slow", seconds=7), world.step("quick", seconds=1)

    @flow(pure=True)
    def stamp() -> datetime:
        return flows.now()

    async def then_now(step):
        await step()
        return flows.now()

    @durable
    async def job():
        times = [flows.now()]
        times += await asyncio.gather(then_now(slow), then_now(quick))
        await flows.repeat(flows.sleep(1), 3)(None)
        times.append(stamp())
        seen.append(times)
        await flows.wait_for_event("end")

    submitted = await world.client.submit(job)
    await asyncio.sleep(20)
    node = await world.start(job)
    await asyncio.sleep(15)
    world.sim.skew(await world.replace(node, job), offset=1_000)
    await world.client.send_event(submitted.id, "end")
    await submitted
    first, replayed = seen
    accepted_at = (await world.client.describe(submitted.id)).info.accepted_at
    assert first == replayed
    assert [round(each.timestamp() - accepted_at) for each in first] == [20, 27, 21, 30]


def read_time() -> datetime:
    return flows.now()


@dataclass
class Nothing: ...


class Watch(Entity[Nothing]):
    def receive(self, message, sender):
        return flows.now()


@pytest.mark.parametrize("isolation", ["thread", pytest.param("process", marks=pytest.mark.system)])
async def test_steps_and_entities_get_the_time_of_the_store_and_others_that_of_the_system(
    isolation,
):
    step = flow(read_time, isolation=isolation)
    store = MemoryStore(lambda: time.time() + 86_400)
    async with DurableEngine(store, [step], entities=[Watch]) as engine:
        times = [await engine.execute(step), await engine.ref(Watch, "a").ask(1), flows.now()]
    now = datetime.now(UTC)
    assert [round((each - now).total_seconds() / 3_600) for each in times] == [24, 24, 0]
    assert {each.tzinfo for each in times} == {UTC}
