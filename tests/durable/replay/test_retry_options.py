"""Flows with `retries` and `timeout` as jobs and as steps."""

import asyncio

import pytest

from holon_actors import ConfigError, current_call, flow, flows
from holon_actors.durable import DurableEngine, Schedule
from holon_actors.errors import OutcomeUnknown
from holon_actors.flows import FlowTimeout
from tests.durable.kit import durable, simulated


def waiting_once(world, **options):
    """Return a flow whose first attempt asks for a long backoff."""

    async def send(value):
        world.ran.append(("send", value))
        if current_call().attempt == 1:
            raise flows.RetryAfter(100)
        return value

    return flow(send, retries=1, **options)


@pytest.mark.parametrize("more", [{}, {"timeout": 30}, {"on_error": repr}])
@pytest.mark.parametrize(
    "limit", [{"global_concurrency": 1}, {"max_concurrency": 1}, {"global_rate": "1/s"}]
)
@simulated
async def test_a_backoff_holds_no_slot(world, limit, more):
    send = waiting_once(world, **more).with_meta(**limit)
    await world.start(send)
    jobs = [await world.client.submit(send, each) for each in (1, 2)]
    assert [await job for job in jobs] == [1, 2]
    assert {value for _, value in world.ran[:2]} == {1, 2}


@simulated
async def test_a_global_limit_applies_to_each_attempt(world):
    step = world.step("slow", seconds=10, failures=2, retries=2, global_concurrency=1)
    await world.start(step)
    began = world.sim.time()
    jobs = [await world.client.submit(step, each) for each in (1, 2)]
    assert [await job for job in jobs] == [1, 2]
    assert world.sim.time() - began >= 40


@simulated
async def test_a_key_is_held_through_the_backoff(world):
    send = waiting_once(world, key_concurrency=1, timeout=30, on_error=repr)
    await world.start(send)
    jobs = [await world.client.submit(send, each, key="acme") for each in (1, 2)]
    assert [await job for job in jobs] == [1, 2]
    assert [value for _, value in world.ran] == [1, 1, 2, 2]


@simulated
async def test_a_flow_with_a_key_limit_is_still_no_step(world):
    job = flow(waiting_once(world, key_concurrency=1) | str, name="job")
    with pytest.raises(ConfigError, match="key_concurrency"):
        DurableEngine(world.sim.store(), [job])


@simulated
async def test_a_job_continues_its_backoff_after_the_combinators_became_options(world):
    send = waiting_once(world, timeout=30)
    before = flow(flow(send.__wrapped__).timeout(30).retry(1), name="send")
    node = await world.start(before)
    job = await world.client.submit("send", 7)
    await world.until_ran("send")
    await asyncio.sleep(20)
    await world.replace(node, send)
    assert (await job, world.runs["send"]) == (7, 2)


@simulated
async def test_a_durable_function_calls_the_flow_as_its_function(world):
    def total(amounts, start=0):
        return sum(amounts, start) // (current_call().attempt - 1)

    async def total_later(amounts, start=0):
        return total(amounts, start)

    sync, later = flow(total, retries=1), flow(total_later, retries=1, timeout=30)

    @durable
    async def job(amounts):
        return [await flows.step(sync, amounts), await later(amounts), await later([1], start=2)]

    await world.start(job)
    assert await (await world.client.submit(job, [1, 2])) == [3, 3, 3]


@pytest.mark.slow
@simulated
async def test_a_registered_copy_runs_the_schedules_and_the_children_of_the_flow(world):
    step = world.step("tick", retries=1, timeout=30, on_error=repr)
    parent = flow(flows.child(step), name="parent")
    schedules = [Schedule(step, every=60, input=1)]
    await world.start(step.with_meta(name="tick"), parent, schedules=schedules)
    assert await (await world.client.submit(parent, 2)) == 2
    await world.until_ran("tick", 2)


@simulated
async def test_a_job_fails_when_its_last_attempt_times_out(world):
    step = world.step("slow", seconds=100, retries=1, timeout=5)
    await world.start(step)
    with pytest.raises(FlowTimeout):
        await (await world.client.submit(step, 1))
    assert world.runs["slow"] == 2


@simulated
async def test_an_interrupted_attempt_that_is_not_idempotent_is_not_retried(world):
    step = world.step("charge", seconds=100, retries=3, idempotent=False)
    node = await world.start(step)
    job = await world.client.submit(step, 1)
    await world.until_ran("charge")
    await world.replace(node, step)
    with pytest.raises(OutcomeUnknown):
        await job
    assert world.runs["charge"] == 1
