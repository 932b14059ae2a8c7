"""Which waits for limits count towards a `timeout`."""

import asyncio

import pytest

from holon_actors import Engine, flow, flows
from holon_actors.flows import FlowTimeout
from tests.durable.kit import durable, simulated


def durable_function(inner, **limit):
    async def run(value: int) -> int:
        return await inner(value)

    return flow(run, name="limited", durable=True, **limit)


async def outcomes(runner, job):
    calls = (runner.execute(job, number) for number in range(6))
    return sorted(type(r).__name__ for r in await asyncio.gather(*calls, return_exceptions=True))


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("limit", [{"max_concurrency": 1}, {"global_concurrency": 1}])
@pytest.mark.parametrize(
    "around",
    [
        lambda step, limit: flow(step.timeout(5), name="limited", **limit),
        lambda step, limit: flow(step.timeout(4).timeout(5), name="limited", **limit),
        lambda step, limit: flow(flows.repeat(step, 1).timeout(5), name="limited", **limit),
        lambda step, limit: durable_function(step.timeout(5), **limit),
    ],
)
@simulated
async def test_a_timeout_starts_when_the_limit_around_it_is_passed(world, around, limit):
    job = around(world.step("fetch", seconds=3), limit)
    await world.start(job)
    assert await outcomes(world.client, job) == ["int"] * 6


@pytest.mark.parametrize(
    "limited",
    [
        lambda step: flow(step, max_concurrency=1),
        lambda step: flow(step | flows.identity, name="inner", max_concurrency=1),
        lambda step: flows.throttle(step, 4),
    ],
)
@simulated
async def test_the_wait_for_a_limit_within_a_timeout_counts_as_on_an_engine(world, limited):
    job = flow(limited(world.step("fetch", seconds=4)).timeout(7), name="job")
    async with Engine() as engine:
        expected = await outcomes(engine, job)
    await world.start(job)
    assert await outcomes(world.client, job) == expected == ["FlowTimeout"] * 5 + ["int"]


@simulated
async def test_the_wait_for_a_slot_of_the_engine_does_not_count(world):
    job = flow(world.step("fetch", seconds=3).timeout(5).map(), name="job")
    await world.start(job, max_concurrency=2)
    assert await world.client.execute(job, list(range(10))) == list(range(10))


@simulated
async def test_timers_that_have_not_started_outlive_a_crash_and_then_expire(world):
    limited = flow(world.step("fetch", seconds=60).timeout(5), name="limited", max_concurrency=1)
    job = flow(flows.fallback(limited, world.step("default")).map(), name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job, [0, 1, 2, 3])
    await world.until_ran("fetch", 2)
    await world.replace(node, job)
    assert await submitted == [0, 1, 2, 3]
    assert {value for name, value in world.ran if name == "fetch"} == {0, 1, 2, 3}
    assert world.runs["default"] == 4


@simulated
async def test_a_timeout_expires_around_code_that_waits_for_no_step(world):
    @flow(durable=True)
    async def stuck(value: int) -> int:
        await asyncio.Event().wait()

    @durable
    async def job(is_in_loop: bool) -> int:
        return await (flows.repeat(stuck, 2) if is_in_loop else stuck).timeout(5)(1)

    await world.start(job)
    for is_in_loop in (False, True):
        with pytest.raises(FlowTimeout):
            await world.client.execute(job, is_in_loop)
