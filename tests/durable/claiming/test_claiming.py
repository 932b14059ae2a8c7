"""Which jobs an engine claims: by priority, in turns, and only those that it can start."""

import asyncio
from itertools import pairwise

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holon_actors import flow, flows
from holon_actors.durable import JobCancelled
from holon_actors.durable.claiming.plan import QueueHead, plan_claims
from holon_actors.persistence.connection.store_connection import POLL_S
from tests.durable.kit import durable, simulated

HEADS = st.lists(
    st.builds(QueueHead, st.integers(0, 2), st.floats(0, 9), st.integers(0, 5), st.integers(1, 30)),
    unique_by=lambda head: (head.priority, head.queue),
)


@pytest.mark.slow
@given(HEADS, st.integers(0, 60))
def test_free_slots_go_by_priority_and_then_evenly(heads, free):
    claims = plan_claims(heads, {}, free=free, slots=60).claims
    assert claims.total() == min(free, sum(head.jobs for head in heads))
    for short in (head for head in heads if claims[head] < head.jobs):
        assert not any(each.priority < short.priority for each in claims)
        equals = [claims[each] for each in heads if each.priority == short.priority]
        assert max(equals) <= claims[short] + 1


@pytest.mark.parametrize(
    ("priority", "queue", "reserved"), [(1, "a", 5), (0, "b", 1), (0, "a", 0), (-1, "b", 0)]
)
def test_a_full_engine_reserves_slots_only_for_jobs_that_outrank_its_steps(
    priority, queue, reserved
):
    plan = plan_claims([QueueHead(priority, 0.0, queue, 5)], {(0, "a"): 90}, free=-80, slots=10)
    assert (plan.claims.total(), plan.reservations.total()) == (0, reserved)


@pytest.mark.parametrize("limit", [{}, {"max_concurrency": 4}, {"global_concurrency": 4}])
@simulated
async def test_an_urgent_job_gets_one_of_the_next_slots_behind_a_fan_out(world, limit):
    step = world.step("step", seconds=10, **limit)
    fan_out = flow(step.map(), name="fan-out")
    await world.start(fan_out, step, max_concurrency=8 if limit else 4)
    await world.client.submit(fan_out, list(range(100)), priority="low")
    await asyncio.sleep(5)
    await world.client.execute(step, "urgent", priority="high")
    assert world.ran.index(("step", "urgent")) < 8


@simulated
async def test_a_full_engine_leaves_an_urgent_job_to_one_that_starts_later(world):
    step = world.step("step", seconds=1_000)
    await world.start(step, max_concurrency=2)
    for number in range(2):
        await world.client.submit(step, number)
    await world.until_ran("step", 2)
    urgent = await world.client.submit(step, "urgent", priority="high")
    await asyncio.sleep(5)
    assert await world.status(urgent) == "queued"
    await world.start(step)
    await asyncio.sleep(1)
    assert world.ran[-1] == ("step", "urgent")


@pytest.mark.slow
@simulated
async def test_engines_share_the_jobs_that_wait_for_a_limit_of_each(world):
    step = world.step("step", seconds=10, max_concurrency=1)
    first = await world.start(step)
    jobs = [await world.engines[first].submit(step, number) for number in range(30)]
    await asyncio.sleep(2)
    details = await world.client.describe(jobs[-1].id)
    assert (details.info.status, "max_concurrency of step" in details.reason) == ("queued", True)
    for _ in range(2):
        await world.start(step)
    assert await asyncio.gather(*jobs) == list(range(30))
    assert world.sim.time() < 110
    assert sorted(value for _, value in world.ran[:6]) == list(range(6))


@pytest.mark.slow
@simulated
async def test_jobs_that_wait_for_a_limit_block_no_other_job_of_their_flow(world):
    fax, mail = world.step("fax", seconds=60, max_concurrency=1), world.step("mail")

    @durable
    async def job(channel):
        await (fax if channel == "fax" else mail)()

    await world.start(job, max_concurrency=10)
    for _ in range(100):
        await world.client.submit(job, "fax")
    await world.client.execute(job, "mail")
    assert world.runs == {"fax": 1, "mail": 1}


@pytest.mark.slow
@simulated
async def test_a_job_that_waits_for_a_limit_in_the_store_gets_its_timers_and_messages(world):
    step = world.step("step", seconds=1_000, max_concurrency=1)
    racing = flow(flows.race([step, flows.wait_for_event("stop")]), name="racing")
    timed = flow(flows.timeout(step, 30), name="timed")
    await world.start(step, racing, timed)
    await world.client.submit(step)
    await world.until_ran("step")
    jobs = [await world.client.submit(each) for each in (racing, timed, step)]
    await asyncio.sleep(5)
    assert {await world.status(job) for job in jobs} == {"queued"}
    await world.client.send_event(jobs[0].id, "stop", "stopped")
    await jobs[2].cancel()
    result, late, cancelled = await asyncio.gather(*jobs, return_exceptions=True)
    assert (result, type(late), type(cancelled)) == ("stopped", flows.FlowTimeout, JobCancelled)
    assert world.sim.time() < 32


@pytest.mark.slow
@simulated
async def test_a_limit_with_quick_steps_is_kept_busy_by_a_backlog(world):
    step = world.step("step", lambda _: world.sim.time(), seconds=0.02, max_concurrency=1)
    jobs = [await world.client.submit(step) for _ in range(300)]
    await world.start(step)
    times = sorted(await asyncio.gather(*jobs))
    assert times[-1] - times[0] < 300 * 0.02 * 1.15
    # A single gap depends on the seed, but none is a wait for the next poll.
    assert max(later - earlier for earlier, later in pairwise(times)) < POLL_S / 2


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("second", [{"global_concurrency": 1}, {"global_rate": "1/2s"}])
@simulated
async def test_jobs_that_wait_for_two_limits_in_a_row_keep_them_busy(world, second):
    step = world.step("step", seconds=2, max_concurrency=1, **second)
    job = flow(flow(step | flows.identity, name="outer", max_concurrency=2), name="job")
    for _ in range(3):
        await world.start(step, job)
    await asyncio.gather(*(world.client.execute(each) for each in (step, job) * 10))
    assert world.sim.time() < 20 * 2 * 1.5
