"""Which jobs an engine leaves in the queue: those of suspended flows, and if it is exclusive."""

import asyncio

import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.persistence.rows import keys
from tests.durable.kit import simulated


@pytest.mark.parametrize("key", [None, "k"])
@simulated
async def test_no_engine_starts_a_job_until_its_flow_is_unsuspended(world, key):
    step, other = world.step("step"), world.step("other")
    first, second = [world.engines[await world.start(step, other)] for _ in range(2)]
    assert [await first.suspend(step), await first.suspend("step")] == [True, False]
    jobs = [await first.submit(step, 0, key=key)]
    await asyncio.sleep(1)
    jobs += [await each.submit(step, 1, key=key) for each in (first, second, world.client)]
    await world.start(step)
    await world.client.execute(other, key=key)
    await asyncio.sleep(100)
    details = await world.client.describe(jobs[-1].id)
    assert (details.info.status, details.reason) == ("queued", "suspend")
    assert await world.client.suspended() == ["step"]
    assert world.runs["step"] <= 1  # another engine has a second to notice
    assert [await world.client.unsuspend(step) for _ in range(2)] == [True, False]
    assert await asyncio.gather(*(world.client.job(job.id) for job in jobs)) == [0, 1, 1, 1]


@pytest.mark.slow
@pytest.mark.parametrize("key", [None, "k"])
@simulated
async def test_started_jobs_continue_behind_a_suspended_backlog_that_nobody_reads(world, key):
    job = flow(world.step("begin") | flows.sleep(100) | world.step("end", seconds=5), name="job")
    node = await world.start(job)
    started = await world.client.submit(job, 1, key=key)
    await world.until_ran("begin")
    await world.engines[node].suspend(job)
    await world.client.submit_many(job, range(300), priority="high", key=key)
    await world.until_ran("end")
    node = await world.replace(node, job)
    assert await started == 1
    assert world.runs == {"begin": 1, "end": 2}
    await asyncio.sleep(1)
    read = world.engines[node]._runner.poller._next_jobs.plan_read(is_on_duty=True)
    rows = [row for rows in (await world.sim.store().read(read.ranges)).rows for row in rows]
    assert {row.key[:1] for row in rows} <= {keys.SUSPENDED[:1], keys.WAIT_LISTS}


@simulated
async def test_a_resumed_job_waits_and_a_queued_one_can_be_cancelled_or_time_out(world):
    step = world.step("step", failures=1)
    engine = world.engines[await world.start(step)]
    failed = await world.client.submit(step, 1)
    await world.until(failed, "failed")
    await engine.suspend(step)
    await world.client.resume(failed.id)
    await world.client.submit(step, timeout=1)
    await world.client.cancel((await world.client.submit(step)).id)
    await asyncio.sleep(10)
    assert [job.status for job in await world.client.jobs()] == ["cancelled", "failed", "queued"]
    await engine.unsuspend(step)
    assert await failed == 1


@pytest.mark.slow
@simulated
async def test_an_exclusive_engine_claims_only_jobs_that_require_one_of_its_labels(world):
    plain, train = world.step("plain"), world.step("train", requires="gpu")
    parent = flow(flows.child(train), name="parent")
    node = await world.start(plain, parent, labels=["gpu", "large"], exclusive=True)
    job = await world.engines[node].submit(plain, 1)
    above = await world.client.submit(parent, 2)
    assert await world.client.execute(train, 3) == 3
    await asyncio.sleep(5)
    assert "exclusive" in (await world.client.describe(job.id)).reason
    assert await world.status(above) == "queued"
    await world.start(plain, parent)
    assert await asyncio.gather(world.client.job(job.id), above) == [1, 2]


def test_an_exclusive_engine_needs_labels():
    with pytest.raises(ConfigError, match="labels="):
        DurableEngine(":memory:", exclusive=True)
