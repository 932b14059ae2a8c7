"""A job that only waits for a limit has not started, for any feature of the queue."""

import asyncio
from itertools import pairwise

import pytest

from holon_actors import flow, flows
from holon_actors.durable.host import job_run
from holon_actors.persistence.rows import Head, JobRows, life_cycle, pack, unpack
from tests.durable.kit import simulated

LIMITS = [{"global_concurrency": 1}, {"max_concurrency": 1}, {"global_rate": "1/5s"}]
SHAPES = ["step", "function", "timeout"]
each_kind = pytest.mark.parametrize(("limit", "shape"), [*zip(LIMITS, SHAPES, strict=True)])
each_place = pytest.mark.parametrize("wait_s", [0.5, 3], ids=["in memory", "in the store"])
each_shape = pytest.mark.parametrize("shape", SHAPES)


def limited(world, limit, shape="step", seconds=5, **options):
    """Return a flow whose first step has a limit, and the inputs and times of its starts."""
    starts = []

    async def work(value):
        starts.append((value, world.sim.time()))
        await asyncio.sleep(20 if value == "slow" else seconds)
        return value

    if shape == "step":
        return flow(work, **limit, **options), starts
    step = flow(work, **limit)
    inner = flows.timeout(step, 1_000) if shape == "timeout" else step

    @flow(durable=True, **options)
    async def job(value):
        return await inner(value)

    return job, starts


def inputs(starts):
    return [value for value, _ in starts]


async def occupy(world, job, value="first"):
    engine = world.engines[await world.start(job)]
    await engine.submit(job, value)
    await asyncio.sleep(0.3)
    return engine


@each_kind
@pytest.mark.parametrize("key", [None, "a"])
@pytest.mark.parametrize("submit_s", [0, 4], ids=["in the store", "in memory"])
@simulated
async def test_suspend_holds_back_jobs_that_wait_for_a_limit(world, limit, shape, key, submit_s):
    job, starts = limited(world, limit, shape)
    engine = await occupy(world, job)
    await asyncio.sleep(submit_s)
    jobs = [await engine.submit(job, number, key=key) for number in range(3)]
    await asyncio.sleep(4.4 - submit_s)
    await engine.suspend(job)
    await asyncio.sleep(12)
    assert inputs(starts) == ["first"]
    assert {await world.status(each) for each in jobs} == {"queued"}
    await engine.unsuspend(job)
    await asyncio.gather(*jobs)
    assert inputs(starts) == ["first", 0, 1, 2]


@each_kind
@each_place
@simulated
async def test_if_queued_finds_a_job_that_waits_for_a_limit(world, caplog, limit, wait_s, shape):
    job, starts = limited(world, limit, shape)
    await occupy(world, job)
    waiting = await world.client.submit(job, "old", key="a", if_queued="skip")
    await asyncio.sleep(wait_s)
    skipped = await world.client.submit(job, "skipped", key="a", if_queued="skip")
    replaced = await world.client.submit(job, "new", key="a", if_queued="replace", delay=10)
    assert waiting.id == skipped.id == replaced.id
    assert await waiting == "new"
    assert inputs(starts) == ["first", "new"]
    assert starts[1][1] - starts[0][1] > 10
    assert "taken over" not in caplog.text


@simulated
async def test_replace_without_a_delay_keeps_the_position_at_a_limit(world):
    job, starts = limited(world, LIMITS[0], "timeout")
    engine = await occupy(world, job)
    await engine.submit(job, "old", key="a", if_queued="replace")
    behind = await engine.submit(job, "behind", key="a")
    await asyncio.sleep(3)
    await engine.submit(job, "new", key="a", if_queued="replace")
    await behind
    assert inputs(starts) == ["first", "new", "behind"]


@pytest.mark.parametrize("if_queued", ["skip", "replace"])
@simulated
async def test_if_queued_ignores_a_job_whose_timeout_is_over(world, if_queued):
    step = world.step("step")
    await world.client.submit(step, "late", key="a", if_queued=if_queued, timeout=1)
    await asyncio.sleep(2)
    job = await world.client.submit(step, "fresh", key="a", if_queued=if_queued)
    await world.start(step)
    assert await job == "fresh"


@each_place
@each_shape
@simulated
async def test_cancel_all_needs_no_engine_for_jobs_that_wait_for_a_limit(world, wait_s, shape):
    job, starts = limited(world, LIMITS[0], shape)
    engine = await occupy(world, job)
    jobs = await engine.submit_many(job, range(3), key="a")
    await asyncio.sleep(wait_s)
    world.sim.crash("node-0")
    assert await world.client.cancel_all(key="a") == 3
    assert {await world.status(each) for each in jobs} == {"cancelled"}
    assert inputs(starts) == ["first"]


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("limit", [*LIMITS[:2], {"global_rate": "3/s"}], ids=str)
@pytest.mark.parametrize(("shape", "key"), [("step", None), ("function", "a")])
@pytest.mark.parametrize("gap_s", [0.001, 0.15])
@simulated
async def test_jobs_pass_a_limit_in_their_order_and_keep_it_busy(world, limit, shape, key, gap_s):
    job, starts = limited(world, limit, shape, seconds=0.3)
    engine = world.engines[await world.start(job)]
    jobs = []
    for number in range(25):
        jobs.append(await engine.submit(job, number, key=key))
        await asyncio.sleep(gap_s)
    await asyncio.gather(*jobs)
    starts.sort(key=lambda start: start[::-1])  # those of one burst start at the same time
    assert inputs(starts) == [*range(25)]
    assert starts[-1][1] - starts[0][1] < 9


@pytest.mark.parametrize("limit", LIMITS[:2], ids=str)
@simulated
async def test_a_job_that_is_slow_to_load_is_not_overtaken(world, limit, monkeypatch):
    job, starts = limited(world, limit, seconds=0.01)
    jobs = await world.client.submit_many(job, ["large" * 2_000, "small"])
    read_job = job_run.read_job

    async def read_slowly(*arguments):
        await asyncio.sleep(0.5)
        return await read_job(*arguments)

    monkeypatch.setattr(job_run, "read_job", read_slowly)
    await world.start(job)
    await asyncio.gather(*jobs)
    assert [text[:5] for text in inputs(starts)] == ["large", "small"]


@pytest.mark.slow
@simulated
async def test_several_engines_keep_the_order_of_a_key_at_a_limit(world):
    job, starts = limited(world, LIMITS[0], seconds=0.3)
    engines = [world.engines[await world.start(job)] for _ in range(3)]
    jobs = []
    for number in range(25):
        jobs.append(await engines[number % 3].submit(job, number, key="a"))
        await asyncio.sleep(0.05)
    await asyncio.gather(*jobs)
    assert inputs(starts) == [*range(25)]


@pytest.mark.matrix
@pytest.mark.slow
@each_shape
@pytest.mark.parametrize("engines", [1, 2])
@simulated
async def test_key_rate_counts_the_starts_after_a_wait_for_a_limit(world, shape, engines):
    job, starts = limited(world, LIMITS[0], shape, seconds=0, key_rate="1/2s")
    await occupy(world, job, "slow")
    for _ in range(engines - 1):
        await world.start(job)
    await asyncio.gather(*await world.client.submit_many(job, range(6), key="a"))
    assert all(1.95 < later - at < 2.5 for (_, at), (_, later) in pairwise(starts[1:]))


@pytest.mark.parametrize("status", ["cancelled", "failed"])
@simulated
async def test_a_resumed_job_is_stopped_without_a_place(world, status):
    check = world.step("check", lambda number: 1 / number)
    job = flow(check | flows.sleep(1_000), name="job", key_concurrency=1)
    await world.start(job)
    resumed = await world.client.submit(job, 0, key="a", timeout=10)
    await world.until(resumed, "failed")
    holder, behind = await world.client.submit_many(job, [1, 2], key="a")
    await world.until(holder, "waiting")
    await world.client.resume(resumed.id)
    if status == "cancelled":
        await world.client.cancel(resumed.id)
    await asyncio.sleep(15)
    statuses = [await world.status(each) for each in (resumed, holder, behind)]
    assert statuses == [status, "waiting", "queued"]


def test_a_claimed_job_counts_as_started_once_0_3_0_has_rewritten_it():
    job = JobRows(Head("a", b"nonce", "job", None, any_version=True, digests=[], created_at=0))
    job.claim("engine")
    known = unpack(job.head.packed())[: Head.__match_args__.index("small_input") + 1]
    assert life_cycle.state_of(job.head) == "claimed"
    assert life_cycle.state_of(Head.of(pack(*known))) == "started"


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("key", [None, "shop"])
@simulated
async def test_keeping_the_order_leaves_little_of_a_rate_unused(world, key):
    starts = []

    @flow(global_rate="100/s")
    async def call(number: int) -> None:
        starts.append(number)

    await world.start(call)
    await world.client.submit_many(call, range(250), key=key)
    await asyncio.sleep(3)
    assert len(starts) == 250
