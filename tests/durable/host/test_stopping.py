"""Cancellation, timeouts, `resume`, graceful shutdown and outages of the store."""

import asyncio
import threading

import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.durable import DurableEngine, JobCancelled, JobTimeout, StoreUnavailable
from holon_actors.durable.host.step_journal import StepJournal
from tests.actors.kit import virtual
from tests.durable.kit import durable, simulated
from tests.support.waiting import until


def with_compensation(world, middle):
    reserve, release = world.step("reserve"), world.step("release", seconds=3)

    @durable
    async def job():
        await reserve()
        try:
            return await middle(1)
        except BaseException:
            await release()
            raise

    return job


@pytest.mark.parametrize("wait_s", [1, 70])
@simulated
async def test_the_compensation_of_a_cancelled_job_runs_and_survives_a_crash(world, wait_s):
    job = with_compensation(world, flows.sleep("7d"))
    node = await world.start(job)
    submitted = await world.client.submit(job)
    await asyncio.sleep(wait_s)
    cancelling = submitted.cancel()
    await world.until_ran("release")
    await world.replace(node, job)
    await cancelling
    with pytest.raises(JobCancelled):
        await submitted
    assert await world.steps(submitted) == [
        ("reserve", "done"),
        ("sleep", "cancelled"),
        ("release", "done"),
    ]


@simulated
async def test_a_timeout_cancels_an_async_step_and_counts_while_no_engine_runs(world):
    job = with_compensation(world, world.step("slow", seconds=100))
    node = await world.start(job)
    with pytest.raises(JobTimeout):
        await world.client.execute(job, timeout=2)
    assert world.sim.time() < 7
    submitted = await world.client.submit(job, timeout=5)
    await world.until_ran("slow", 2)
    await world.replace(node, job)
    with pytest.raises(JobTimeout):
        await submitted
    assert world.runs == {"reserve": 2, "slow": 2, "release": 2}


@simulated
async def test_a_job_that_has_not_started_is_cancelled_or_times_out_without_its_flow(world):
    job = await world.client.submit("missing")
    assert (await world.client.cancel(job.id)).status == "cancelled"
    await world.start(world.step("other"))
    with pytest.raises(JobTimeout):
        await world.client.execute("missing", timeout=3)


async def test_a_sync_step_is_recorded_before_the_compensation_of_a_cancellation_starts():
    began, may_end, order = threading.Event(), threading.Event(), []

    def charge():
        began.set()
        may_end.wait()
        order.append("charge")

    @durable
    async def job():
        try:
            await flows.step(charge)
        except asyncio.CancelledError:
            await flows.step(order.append, "refund")
            raise

    async with DurableEngine(":memory:", [job]) as engine:
        submitted = await engine.submit(job)
        await asyncio.to_thread(began.wait)
        await engine._jobs.cancel(submitted.id)
        await until(lambda: engine._runner.runs[submitted.id].operations.pending)
        may_end.set()
        with pytest.raises(JobCancelled):
            await submitted
        assert [step.status for step in (await engine.describe(submitted.id)).steps] == ["done"] * 2
    assert order == ["charge", "refund"]


@simulated
async def test_resume_runs_only_the_failed_step_and_those_that_it_has_cancelled(world):
    branches = flows.parallel(
        [world.step("slow", seconds=2), world.step("flaky", seconds=1, failures=1)]
    )
    job = flow(world.step("first") | branches, name="job")
    await world.start(job)
    submitted = await world.client.submit(job, 1)
    with pytest.raises(ValueError, match="flaky failed"):
        await submitted
    await world.client.resume(submitted.id)
    assert await submitted == [1, 1]
    assert world.runs == {"first": 1, "slow": 2, "flaky": 2}
    with pytest.raises(ConfigError, match="is done"):
        await world.client.resume(submitted.id)


@simulated
async def test_resume_after_a_compensation_needs_force_and_changes_nothing_without_it(world):
    job = with_compensation(world, world.step("charge", failures=1))
    await world.start(job)
    submitted = await world.client.submit(job)
    await world.until(submitted, "failed")
    before = await world.client.describe(submitted.id)
    with pytest.raises(ConfigError, match="'release' ran after the failure"):
        await world.client.resume(submitted.id)
    assert await world.client.describe(submitted.id) == before
    assert await (await world.client.resume(submitted.id, force=True)) == 1
    assert world.runs == {"reserve": 1, "charge": 2, "release": 1}


@simulated
async def test_a_shutdown_lets_the_step_finish_starts_no_other_and_hands_over_at_once(world):
    job = flow(world.step("first", seconds=3, idempotent=False) | world.step("second"), name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job, 1)
    await world.until_ran("first")
    await world.stop(node)
    assert (world.runs, await world.status(submitted)) == ({"first": 1}, "queued")
    await world.start(job)
    assert await submitted == 1
    assert world.sim.time() < 5


@simulated
async def test_a_step_that_outlasts_many_shutdowns_is_neither_cancelled_nor_poison(world):
    job = with_compensation(world, world.step("slow", seconds=30))
    submitted = await world.client.submit(job)
    for attempt in range(1, 8):
        node = await world.start(job)
        await world.until_ran("slow", attempt)
        await world.stop(node, timeout=1)
    await world.start(job)
    assert await submitted == 1
    assert world.runs == {"reserve": 1, "slow": 8}


@simulated
async def test_jobs_wait_for_an_unreachable_store_and_nobody_takes_them_over(world):
    job = flow(world.step("first", seconds=2, idempotent=False) | world.step("second"), name="job")
    nodes = [await world.start(job) for _ in range(2)]
    submitted = await world.client.submit(job, 1)
    await world.until_ran("first")
    world.sim.network.partition(["store"], [*nodes, "scenario"])
    with pytest.raises(StoreUnavailable) as raised:
        await world.client.submit(job, 2)
    assert 30 <= world.sim.time() < 32
    assert world.runs == {"first": 1}
    world.sim.network.heal()
    assert await submitted == 1
    assert await world.client.execute(job, 2, id=raised.value.id) == 2
    assert world.runs == {"first": 2, "second": 2}


@virtual
async def test_an_attempt_whose_task_is_cancelled_just_after_its_commit_calls_nothing(monkeypatch):
    """`asyncio.run` cancels all tasks at its end, and would wait for a step that starts then."""
    events = []

    def cancel_after_first_commit(journal):
        commit = write_start(journal)
        if not events:
            task = asyncio.current_task()
            commit.add_done_callback(lambda _: task.cancel())
        events.append("start")
        return commit

    write_start = StepJournal.write_start
    monkeypatch.setattr(StepJournal, "write_start", cancel_after_first_commit)

    @flow(max_concurrency=1, idempotent=False)
    async def charge() -> None:
        events.append("call")

    @durable
    async def job():
        await charge()

    async with DurableEngine(":memory:", [job]) as engine:
        await engine.execute(job)
    assert events == ["start", "start", "call"]
