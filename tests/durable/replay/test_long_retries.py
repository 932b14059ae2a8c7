"""The records of a retry, and the work of its replay, do not grow with its attempts."""

from __future__ import annotations

import asyncio
import random

import pytest

from holon_actors import flow, flows
from holon_actors.durable.admin.job_views import Window, read_timeline
from holon_actors.durable.client import StoreConnection, read_records
from holon_actors.durable.replay import retries
from tests.durable.kit import durable, simulated


def retried(part, times=100, delay="1min"):
    """With a delay of a minute, the job leaves memory after each attempt."""
    return flows.retry(part, times, delay=delay, max_delay=delay, backoff="constant", jitter=False)


async def records_of(world, job):
    return await read_records(StoreConnection(world.sim.store()), job.id)


@pytest.mark.slow
@pytest.mark.parametrize("delay", ["1s", "1min"])
@simulated
async def test_a_long_retry_keeps_few_records_one_key_and_the_number_of_attempts(world, delay):
    job = flow(retried(world.step("poll", failures=29), delay=delay), name="job")
    await world.start(job)
    submitted = await world.client.submit(job, 1)
    assert await submitted == 1

    (step,) = (await world.client.describe(submitted.id)).steps
    assert (step.status, step.attempts, len(set(world.keys))) == ("done", 30, 1)
    connection = StoreConnection(world.sim.store())
    entries = (await read_timeline(connection, submitted.id, Window()))["entries"]
    assert [each["attempt"] for each in entries if each["kind"] == "step"] == [1, 2, 3, 4, 30]
    assert len(entries) == 9
    (last,) = (await read_timeline(connection, submitted.id, Window(limit=1)))["entries"]
    assert last["attempt"] == 30


@pytest.mark.slow
@simulated
async def test_a_long_retry_stops_at_its_limit_and_continues_after_a_resume(world):
    job = flow(retried(world.step("poll", failures=13), 12), name="job")
    await world.start(job)
    submitted = await world.client.submit(job, 1)
    with pytest.raises(ValueError, match="poll failed"):
        await submitted
    assert world.runs == {"poll": 13}
    assert await (await world.client.resume(submitted.id)) == 1
    assert (world.runs, len(set(world.keys))) == ({"poll": 14}, 1)


@pytest.mark.slow
@simulated
async def test_concurrent_retries_of_one_step_and_input_each_make_all_their_attempts(world):
    poll = retried(world.step("before") | world.step("poll", failures=1_000), 9)

    @durable
    async def job():
        errors = await asyncio.gather(poll(1), poll(1), poll(2), return_exceptions=True)
        await flows.sleep("1min")
        return len(errors)

    await world.start(job)
    assert await world.client.execute(job) == 3
    assert (world.runs, len(set(world.keys))) == ({"before": 30, "poll": 30}, 6)


@pytest.mark.slow
@simulated
async def test_nested_retries_with_children_loops_and_timeouts_keep_few_records(world):
    poll = flows.child(world.step("poll", failures=69))
    attempt = flows.repeat(world.step("before"), 2) | retried(flows.timeout(poll, 5), 6, "1s")
    job = flow(retried(attempt), name="job")
    await world.start(job)
    submitted = await world.client.submit(job, 1)
    assert await submitted == 1
    assert world.runs == {"before": 20, "poll": 70}
    assert len(await records_of(world, submitted)) <= 5 * 13


@pytest.mark.slow
@simulated
async def test_a_retry_continues_whose_attempts_have_all_kept_their_records(world, monkeypatch):
    job = flow(retried(world.step("poll", failures=1_000), 29), name="job")
    await world.start(job)
    with monkeypatch.context() as patch:
        patch.setattr(retries, "ATTEMPTS_KEPT", 1_000)  # as in 0.2.0
        submitted = await world.client.submit(job, 1)
        await asyncio.sleep(9.5 * 60)
    with pytest.raises(ValueError, match="poll failed"):
        await submitted
    assert (world.runs, len(set(world.keys))) == ({"poll": 30}, 1)
    assert len(await records_of(world, submitted)) <= 23


@pytest.mark.slow
@pytest.mark.parametrize("shared", ["variable", "input"])
@simulated
async def test_attempts_that_can_change_the_variables_of_the_job_are_all_replayed(world, shared):
    poll = world.step("poll", failures=9)

    @flow(durable=True)
    async def with_input(tried):
        tried.append(1)
        await poll()

    @durable
    async def job():
        tried = []

        @flow(durable=True)
        async def with_variable(_):
            tried.append(1)
            await poll()

        await (retried(with_input)(tried) if shared == "input" else retried(with_variable)(0))
        return len(tried)

    await world.start(job)
    assert await world.client.execute(job) == 10


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
@simulated
async def test_long_retries_keep_their_count_through_crashes_and_shutdowns(world, seed):
    slow = flows.timeout(world.step("slow", seconds=5), 0.1)
    poll = world.step("poll", seconds=0.05, failures=1_000)

    @durable
    async def job():
        try:
            await retried(flows.child(poll), 11, 0.2)(1)
        finally:
            branches = retried(slow, 11, 0.1), retried(poll, 11, 0)
            await asyncio.gather(*(each(2) for each in branches * 2), return_exceptions=True)

    rng = random.Random(seed)
    node = await world.start(job, lease=1)
    submitted = await world.client.submit(job)
    while await world.status(submitted) != "failed":
        await asyncio.sleep(rng.uniform(0, 3))
        if rng.random() < 0.7:
            await world.stop(node)
        node = await world.replace(node, job, lease=1)
    steps = (await world.client.describe(submitted.id)).steps
    assert len(steps) == len(set(world.keys)) - 11 == 5
    assert all(12 <= step.attempts <= 15 for step in steps)
    assert len(await records_of(world, submitted)) <= 3 * 9 + 2 * 14  # five attempts of each
