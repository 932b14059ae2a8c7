"""Delays and timeouts of the jobs that are submitted after the store's clock was set back."""

import asyncio
from datetime import UTC, datetime

import pytest

from holon_actors.testing import Simulation
from tests.durable.kit import StoreClock, World

SET_BACK_S = 600


async def start_and_set_back(sim, **options):
    """Return a world whose client has submitted a job under a clock that was ahead."""
    clock = StoreClock(sim)
    world = World(sim)
    before = world.step("before")
    step = world.step("step", **options)
    await world.start(before, step)
    await world.client.execute(before, 0)
    await (await world.client.submit(before, 0, key="earlier"))
    clock.jump(-SET_BACK_S)
    await asyncio.sleep(2)
    return world, step


@pytest.mark.slow
@pytest.mark.parametrize("is_many", [False, True])
@pytest.mark.parametrize("is_datetime", [False, True])
@pytest.mark.parametrize("delay_s", [0, 20, 2 * SET_BACK_S])
def test_the_delay_and_the_timeout_follow_the_clock(delay_s, is_datetime, is_many):
    async def scenario(sim):
        world, step = await start_and_set_back(sim, seconds=1e6)
        submitted_at = sim.time()
        due = datetime.fromtimestamp(sim.store()._clock() + delay_s, UTC)
        options = {"delay": due if is_datetime else delay_s, "timeout": 5}
        if is_many:
            (job,) = await world.client.submit_many(step, [1], **options)
        else:
            job = await world.client.submit(step, 1, **options)
        if delay_s:
            await asyncio.sleep(delay_s - 1)
            assert not world.runs["step"]
        await world.until(job, "failed")
        assert world.runs["step"] == 1
        assert sim.time() - submitted_at == pytest.approx(delay_s + 5, abs=1.5)

    Simulation(seed=1).run(scenario)


def test_a_delayed_job_does_not_overtake_the_others_of_its_key():
    async def scenario(sim):
        world, step = await start_and_set_back(sim, seconds=5, key_concurrency=1)
        await world.client.submit(step, 1, key="order")
        await world.client.submit(step, 2, key="order")
        await (await world.client.submit(step, 3, key="order", delay=1))
        assert [value for name, value in world.ran if name == "step"] == [1, 2, 3]

    Simulation(seed=1).run(scenario)
