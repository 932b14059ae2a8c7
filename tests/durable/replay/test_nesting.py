"""Timeouts, task groups, `finally` blocks and child jobs within each other."""

import asyncio

import pytest

from holon_actors import flow, flows
from holon_actors.distributed.errors import JobTimeout
from holon_actors.durable import Schedule
from holon_actors.errors import ConfigError
from holon_actors.flows import FlowTimeout
from tests.durable.kit import durable, simulated


@simulated
async def test_a_timeout_expires_after_a_parallel_within_it_has_failed(world):
    branches = flows.parallel([world.step("bad", failures=1), world.step("slow", seconds=30)])
    job = flow(flows.timeout(flows.retry(branches), 10), name="job")
    await world.start(job)
    with pytest.raises(FlowTimeout):
        await world.client.execute(job)


@simulated
async def test_a_shutdown_waits_for_the_cleanup_after_a_timeout(world):
    slow, undo = world.step("slow", seconds=30), world.step("undo", seconds=2)

    @flow(durable=True)
    async def work(value):
        try:
            await slow(value)
        finally:
            await undo(value)

    job = flow(flows.timeout(work, 1), name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job)
    await world.until_ran("undo")
    assert await world.status(submitted) == "running"
    await world.stop(node)
    await world.start(job)
    with pytest.raises(FlowTimeout):
        await submitted
    assert world.runs["undo"] == 1


@pytest.mark.parametrize("idempotent", [True, False])
@simulated
async def test_a_child_that_a_job_timeout_has_cancelled_runs_again_after_a_resume(
    world, idempotent
):
    child = flow(world.step("charge", idempotent=idempotent) | flows.sleep(3), name="pay")
    job = flow(world.step("prepare", seconds=3) | flows.child(child), name="job")
    await world.start(job)
    submitted = await world.client.submit(job, 1, timeout=4)
    with pytest.raises(JobTimeout):
        await submitted
    if not idempotent:
        with pytest.raises(ConfigError, match="child 'pay' was cancelled"):
            await world.client.resume(submitted.id)
    assert await (await world.client.resume(submitted.id, force=not idempotent)) == 1


@pytest.mark.parametrize("is_graceful", [False, True])
@simulated
async def test_the_next_owner_runs_a_child_that_no_engine_has_registered(world, is_graceful):
    children = {"pay": flows.child(world.step("pay", seconds=5))}  # not visible in the function

    @durable
    async def job(value):
        return await children["pay"](value)

    node = await world.start(job)
    submitted = await world.client.submit(job, 1)
    await world.until_ran("pay")
    if is_graceful:
        await world.stop(node, 0)
    await world.replace(node, job)
    assert await submitted == 1


@simulated
async def test_a_loop_continues_with_a_further_step_in_its_body(world):
    count, log = world.step("count", lambda n: n + 1, seconds=1), world.step("log")
    node = await world.start(flow(flows.repeat(count, 5) | flows.identity, name="job"))
    submitted = await world.client.submit("job", 0)
    await world.until_ran("count", 3)
    await world.replace(node, flow(flows.repeat(count | log, 5) | flows.identity, name="job"))
    assert await submitted == 5
    assert [value for name, value in world.ran if name == "log"] == [3, 4, 5]


@simulated
async def test_a_timeout_stays_expired_when_a_pure_step_is_added_to_it(world):
    slow, other = world.step("slow", seconds=30), world.step("other", seconds=5)

    def job(first):
        return flow(flows.fallback(flows.timeout(first, 1), other), name="job")

    node = await world.start(job(slow))
    submitted = await world.client.submit("job", 1)
    await world.until_ran("other")
    await world.replace(node, job(slow | world.step("tidy", pure=True)))
    assert await submitted == 1
    assert world.runs["slow"] == 1


@simulated
async def test_a_task_that_outlives_its_iteration_of_a_loop_is_replayed(world):
    draft, send = world.step("draft", seconds=1.5), world.step("send", seconds=0.1)
    count, tasks = world.step("count", lambda n: n + 1, seconds=1), []

    @flow(durable=True)
    async def notify_and_count(number):
        if number == 0:
            tasks.append(asyncio.create_task((draft | send)(number)))
        return await count(number)

    job = flow(flows.repeat(notify_and_count, 4), name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job, 0)
    await world.until_ran("send")
    await world.replace(node, job)
    assert await submitted == 4
    assert world.runs == {"count": 5, "draft": 1, "send": 2}  # two were in flight
    assert await world.steps(submitted) == []


@simulated
async def test_a_composition_that_is_named_like_its_combinator_is_a_child_and_has_a_schedule(world):
    pipe = flow(world.step("first") | world.step("second"), name="pipe")
    parent = flow(flows.child(pipe), name="parent")
    await world.start(parent, schedules=[Schedule(pipe, every="1d")])
    assert await world.client.execute("parent", 1) == await world.client.execute(pipe, 1) == 1
    assert [each.flow for each in await world.client.jobs()] == ["pipe", "pipe", "parent"]
