"""`terminate` ends a job and its descendants in any state, and runs no more of their code."""

import asyncio

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, JobCancelled, JobNotFound
from holon_actors.durable.client import job_trees
from holon_actors.testing.delays import Exponential
from holon_actors.testing.profiles import StoreProfile
from tests.durable.kit import durable, simulated


def family(world, work):
    """Return a job, its child and its grandchild, which does the work. Each has cleanup."""
    undo = world.step("undo")

    def with_cleanup(name, part):
        async def function(_=None):
            try:
                await part()
            finally:
                await undo()

        return flow(function, durable=True, name=name)

    grandchild = with_cleanup("grandchild", work)
    child = with_cleanup("child", flows.child(grandchild))
    return with_cleanup("job", flows.child(child)), child, grandchild


async def statuses(world):
    return [each.status for each in await world.client.jobs()]


@pytest.mark.parametrize("engine", ["running", "crashed", "stopped"])
@pytest.mark.parametrize("after_s", [1, 100])
@simulated
async def test_a_tree_of_jobs_ends_without_cleanup_and_needs_no_engine(world, after_s, engine):
    registered = family(world, flows.sleep("1d"))
    node = await world.start(*registered)
    job = await world.client.submit("job")
    await asyncio.sleep(after_s)
    if engine == "crashed":
        world.sim.crash(node)
    elif engine == "stopped":
        await world.stop(node)
    infos = await asyncio.gather(world.client.terminate(job.id), world.client.terminate(job.id))
    assert [each.status for each in infos] == ["cancelled"] * 2
    assert await statuses(world) == ["cancelled"] * 3
    with pytest.raises(JobCancelled, match="terminated"):
        await job
    await world.start(*registered)
    await asyncio.sleep(30)
    assert not world.ran


@pytest.mark.parametrize("pauses", [False, True])
@simulated
async def test_a_step_that_hangs_is_cancelled_and_frees_its_slot(world, pauses):
    hang, ping = world.step("hang", seconds=9_000), world.step("ping")

    async def wait():
        await flows.sleep(1)
        await (asyncio.to_thread(print) if pauses else flows.sleep("1d"))

    @durable
    async def job():
        await asyncio.gather(hang(), wait())

    await world.start(job, ping, max_concurrency=1)
    for _ in range(3):  # they also see the rows that announce it
        await world.start(world.step("other"))
    submitted = await world.client.submit(job)
    await asyncio.sleep(2)
    await world.client.terminate(submitted.id)
    await world.client.execute(ping)
    assert world.sim.time() < 4
    assert ("hang", "cancelled") in await world.steps(submitted)


@simulated
async def test_a_job_that_writes_all_the_time_is_terminated(world):
    job = flow(flows.repeat(world.step("tick", seconds=0.001), 10**9), name="job")
    await world.start(job)
    world.sim.store().profile = StoreProfile(delay=Exponential(0.01))
    submitted = await world.client.submit(job)
    await world.until_ran("tick", 5)
    assert (await world.client.terminate(submitted.id)).status == "cancelled"
    await asyncio.sleep(1)
    ticks = world.runs["tick"]
    await asyncio.sleep(5)
    assert world.runs["tick"] == ticks


@pytest.mark.parametrize("after_s", [1, 100])
@simulated
async def test_engines_complete_a_terminate_that_was_interrupted(world, monkeypatch, after_s):
    async def fail(*_):
        raise ConnectionError

    await world.start(*family(world, flows.sleep("1d")))
    job = await world.client.submit("job")
    await asyncio.sleep(after_s)
    monkeypatch.setattr(job_trees, "_terminate_child", fail)
    with pytest.raises(ConnectionError):
        await world.client.terminate(job.id)
    await asyncio.sleep(2)
    assert await statuses(world) == ["cancelled"] * 3
    assert not world.ran


@simulated
async def test_the_parent_of_a_terminated_child_gets_an_error_and_runs_its_cleanup(world):
    await world.start(*family(world, flows.sleep("1d")))
    job = await world.client.submit("job")
    await asyncio.sleep(1)
    (child,) = await world.client.jobs(flow="child")
    await world.client.terminate(child.id)
    with pytest.raises(JobCancelled):
        await job
    assert await statuses(world) == ["cancelled", "cancelled", "failed"]
    assert world.runs == {"undo": 1}


@simulated
async def test_a_finished_job_stays_as_it_is_and_an_unknown_one_is_an_error(world):
    step = world.step("step", failures=1)
    await world.start(step)
    for job_id, status in [("first", "failed"), ("second", "done")]:
        await world.until(await world.client.submit(step, id=job_id), status)
        before = await world.client.describe(job_id)
        assert (await world.client.terminate(job_id)).status == status
        assert await world.client.describe(job_id) == before
    with pytest.raises(JobNotFound):
        await world.client.terminate("third")


@pytest.mark.parametrize("of_others", [1, "7d"])
@simulated
async def test_a_job_that_others_stop_stays_for_the_retention_of_its_flows_engine(world, of_others):
    host = await world.start(world.step("report"), retention=100)
    await world.start(world.step("other"), retention=of_others)
    client = DurableEngine(world.sim.store(), retention=of_others)
    await asyncio.sleep(2)
    world.sim.pause(host)
    jobs = [await client.submit("report", delay="1h") for _ in range(3)]
    await client.cancel(jobs[0].id)
    await client.terminate(jobs[1].id)
    await client.cancel_all(flow="report")
    await world.until(await client.submit("report", timeout=0.1), "failed")
    world.sim.resume(host)
    await asyncio.sleep(90)
    assert await client.count() == 4
    await asyncio.sleep(20)
    assert await client.count() == 0
