"""The search for the step that kills its process."""

import asyncio

import pytest

from holon_actors import flow
from holon_actors.durable import JobPaused
from tests.durable.kit import simulated


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("crashes", [2, 3, 4])
@simulated
async def test_steps_that_were_in_flight_during_crashes_need_few_rounds(world, crashes):
    job = flow(world.step("encode", seconds=60).map(), name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job, list(range(150)))
    for _ in range(crashes):
        await asyncio.sleep(30)
        node = await world.replace(node, job)
    async with asyncio.timeout(12 * 60):
        assert await submitted == list(range(150))


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("deadly", [{0}, {17}, {39}, {20, 21}])
@simulated
async def test_only_the_deadly_ones_of_many_steps_are_poison(world, deadly):
    @flow
    async def work(number: int) -> int:
        await asyncio.sleep(5)
        if number in deadly:
            has_crashed.set()
        await asyncio.sleep(5)
        return number

    async def restart(node):
        while await has_crashed.wait():
            has_crashed.clear()
            nodes.append(node := await world.replace(node, work))

    has_crashed, nodes = asyncio.Event(), []
    restarts = asyncio.create_task(restart(await world.start(work)))
    jobs = [await world.client.submit(work, number) for number in range(40)]
    results = await asyncio.gather(*jobs, return_exceptions=True)
    restarts.cancel()
    assert {at for at, result in enumerate(results) if isinstance(result, JobPaused)} == deadly
    assert len(nodes) <= 5 * len(deadly)


@pytest.mark.slow
@pytest.mark.parametrize(("crashes", "at_once"), [(2, 8), (3, 6)])
@simulated
async def test_after_a_few_kills_long_jobs_still_run_side_by_side(world, crashes, at_once):
    export = world.step("export", seconds=2_000)
    node = await world.start(export)
    await world.client.submit_many(export, range(8))
    for _ in range(crashes):
        await asyncio.sleep(30)
        world.ran.clear()
        node = await world.replace(node, export)
    await asyncio.sleep(30)
    assert world.runs["export"] == at_once
