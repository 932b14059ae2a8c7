"""A job whose own code crashes the process pauses, and the other jobs continue."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors import flow, flows
from holon_actors.durable import JobPaused
from tests.durable.kit import durable, simulated


class Engines:
    """Runs one engine at a time, and starts another one after each crash."""

    def __init__(self, world):
        self.world = world
        self.crashes = 0
        self.is_repaired = False
        self._node = None
        self._crashed = asyncio.Event()

    def crash(self):
        if not self.is_repaired and not self._crashed.is_set():
            self.crashes += 1
            self._crashed.set()
            self.world.sim.crash(self._node)

    async def run_until(self, awaitable, *registered):
        waiting = asyncio.ensure_future(awaitable)
        while not waiting.done():
            if self._node is None or self._crashed.is_set():
                self._crashed.clear()
                self._node = f"node-{len(self.world.engines)}"
                starting = asyncio.ensure_future(self.world.start(*registered, lease=1))
                await asyncio.wait([starting], timeout=2)
                starting.cancel()  # it may crash before its start has returned
            await asyncio.wait([waiting], timeout=2)
            assert self.crashes < 30
        return waiting.result()


def crashing_job(world, engines, place):
    work = world.step("work", seconds=0.5)

    @durable
    async def job(value):
        if place == "after a step":
            await work(1)
            await work(2)
        elif place == "after a sleep":
            await flows.sleep("5min")
        elif place == "after a child":
            await flows.child(work)(1)
        engines.crash()
        return value

    return job


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("place", ["at once", "after a step", "after a sleep", "after a child"])
@simulated
async def test_code_that_crashes_five_times_is_poison_until_it_is_resumed(world, place):
    engines = Engines(world)
    job = crashing_job(world, engines, place)
    submitted = await world.client.submit(job, 1)
    with pytest.raises(JobPaused, match="outside of any step") as raised:
        await engines.run_until(submitted, job)
    assert (raised.value.reason, engines.crashes) == ("poison", 5)

    with pytest.raises(JobPaused):
        await engines.run_until(await world.client.resume(submitted.id), job)
    assert engines.crashes == 10

    engines.is_repaired = True
    assert await engines.run_until(await world.client.resume(submitted.id), job) == 1


@pytest.mark.slow
@simulated
async def test_a_poison_job_is_cancelled_without_another_crash(world):
    engines = Engines(world)
    job = crashing_job(world, engines, "after a step")
    submitted = await world.client.submit(job, 1)
    await engines.run_until(world.until(submitted, "paused"), job)
    await world.client.cancel(submitted.id)
    await engines.run_until(world.until(submitted, "cancelled"), job)
    assert engines.crashes == 5


@pytest.mark.slow
@simulated
async def test_the_jobs_that_were_in_memory_with_poison_jobs_are_not_paused(world):
    engines = Engines(world)
    deadly = crashing_job(world, engines, "at once")
    slow = world.step("slow", seconds=20)
    waits = flow(flows.wait_for_event("go", int), name="waits")
    registered = deadly, slow, waits
    working = [await world.client.submit(slow, each) for each in range(3)]
    waiting = [await world.client.submit(waits) for _ in range(20)]
    await engines.run_until(world.until_ran("slow", 3), *registered)
    for job in [await world.client.submit(deadly, each) for each in range(3)]:
        await engines.run_until(world.until(job, "paused"), *registered)
    for job in waiting:
        await world.client.send_event(job.id, "go", 7)
    assert await asyncio.gather(*working, *waiting) == [0, 1, 2] + [7] * 20


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("lifetime_s", [1.1, 1.5, 3.0])
@simulated
async def test_a_waiting_job_outlasts_many_crashes_with_another_cause(world, lifetime_s):
    job = flow(flows.wait_for_event("go", int), name="job")
    node = await world.start(job, lease=1)
    submitted = await world.client.submit(job)
    for _ in range(30):
        await asyncio.sleep(lifetime_s)
        node = await world.replace(node, job, lease=1)
    await world.client.send_event(submitted.id, "go", 7)
    assert await submitted == 7
