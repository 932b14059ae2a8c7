"""Sleeps, events and child jobs."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors import flow, flows, needs
from holon_actors.durable import DurableEngine, JobCancelled, JobNotFound
from holon_actors.flows import FlowTimeout
from tests.durable.kit import durable, simulated


@dataclass
class Approval:
    by: str


@simulated
async def test_a_sleep_keeps_its_end_through_a_restart_with_another_duration(world):
    def version(seconds):
        return flow(flows.sleep(seconds) | world.step("after"), name="job")

    node = await world.start(version(100))
    job = await world.client.submit("job", 5)
    await world.until(job, "waiting")
    await asyncio.sleep(30)
    await world.replace(node, version(1))
    assert await job == 5
    assert 100 <= world.sim.time() < 102


@simulated
async def test_a_waiting_job_leaves_the_memory_without_running_its_cleanup(world):
    cleanup = world.step("cleanup")

    @durable
    async def job():
        try:
            return await flows.wait_for_event("go", int)
        finally:
            await cleanup()

    node = await world.start(job)
    submitted = await world.client.submit(job)
    await asyncio.sleep(60)
    assert not world.engines[node]._runner.runs
    assert (await world.status(submitted), world.ran) == ("waiting", [])
    assert await world.client.send_event(submitted.id, "go", 3)
    assert await submitted == 3
    assert world.runs == {"cleanup": 1}
    assert not await world.client.send_event(submitted.id, "go", 4)


@simulated
async def test_waiting_jobs_hold_no_slot(world):
    job = flow(flows.sleep(20) | world.step("after"), name="job")
    await world.start(job, max_concurrency=1)
    jobs = [await world.client.submit(job, n) for n in range(10)]
    assert [await each for each in jobs] == list(range(10))
    assert world.sim.time() < 25


@simulated
async def test_a_step_that_waits_for_jobs_leaves_its_slot_to_them(world):
    inner = world.step("inner", seconds=1)

    @flow
    async def outer(n: int, engine: DurableEngine = needs(DurableEngine)):
        return sum(await asyncio.gather(engine.execute(inner, n), engine.execute(inner, n)))

    await world.start(outer, inner, max_concurrency=1)
    jobs = [await world.client.submit(outer, n) for n in range(3)]
    assert [await each for each in jobs] == [0, 2, 4]
    assert world.sim.time() >= 6


@simulated
async def test_events_are_buffered_and_arrive_in_order_and_once_per_key(world):
    @durable
    async def job():
        return [await flows.wait_for_event("number", int) for _ in range(40)]

    submitted = await world.client.submit(job)
    for n in range(40):
        if n == 35:
            await world.start(job)
        assert await world.client.send_event(submitted.id, "number", n, key=f"k{n}")
        await world.client.send_event(submitted.id, "number", -1, key="k0")
        await world.client.send_event(submitted.id, "other", -2)
    assert await submitted == list(range(40))
    with pytest.raises(JobNotFound):
        await world.client.send_event("unknown", "number", 1)


@simulated
async def test_an_invalid_event_is_set_aside_and_shown(world):
    job = flow(flows.wait_for_event("approved", Approval), name="job")
    await world.start(job)
    submitted = await world.client.submit(job)
    await world.client.send_event(submitted.id, "approved", "yes")
    await world.client.send_event(submitted.id, "approved", {"by": "ada"})
    assert await submitted == Approval("ada")
    (event,) = (await world.client.describe(submitted.id)).invalid_events
    assert (event.name, event.value) == ("approved", "yes")


@pytest.mark.parametrize(("sent_at", "is_in_time"), [(10, True), (40, False)])
@pytest.mark.parametrize("combinator", [False, True])
@simulated
async def test_while_no_engine_runs_the_time_of_an_event_decides_about_its_timeout(
    world, sent_at, is_in_time, combinator
):
    wait = flows.wait_for_event("go", timeout=None if combinator else 30)
    job = flow(flows.timeout(wait, 30) if combinator else wait, name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job)
    await world.until(submitted, "waiting")
    await world.stop(node)
    await asyncio.sleep(sent_at)
    await world.client.send_event(submitted.id, "go", "now")
    await asyncio.sleep(60)
    await world.start(job)
    if is_in_time:
        assert await submitted == "now"
    else:
        with pytest.raises(FlowTimeout):
            await submitted


@simulated
async def test_the_loser_of_a_race_takes_no_event(world):
    @durable
    async def job():
        first = await flows.race([flows.wait_for_event("go"), flows.sleep(1)])("late")
        await flows.sleep(5)
        return first, await flows.wait_for_event("go")

    node = await world.start(job)
    submitted = await world.client.submit(job)
    await asyncio.sleep(3)
    await world.client.send_event(submitted.id, "go", "second")
    await world.replace(node, job)
    assert await submitted == ("late", "second")


@pytest.mark.slow
@simulated
async def test_children_run_once_on_the_engines_that_have_their_flow(world):
    square = world.step("square", lambda n: n * n, seconds=2, requires="gpu")
    parent = flow(flows.map(flows.child(square)), name="parent")
    node = await world.start(parent)
    job = await world.client.submit(parent, [1, 2, 2])
    await world.until(job, "waiting")
    await world.replace(node, parent)
    await world.start(square, labels=["gpu"])
    assert await job == [1, 4, 4]
    assert world.runs == {"square": 3}
    children = await world.client.jobs(flow="square")
    assert [(await world.client.describe(each.id)).parent for each in children] == [job.id] * 3


@simulated
async def test_a_child_whose_flow_nobody_has_registered_runs_beside_its_parent(world):
    double = world.step("double", lambda n: 2 * n, seconds=2)

    @durable
    async def job(n):
        return await flows.child(double)(n)

    node = await world.start(job, max_concurrency=1)
    submitted = await world.client.submit(job, 4)
    await world.until_ran("double")
    await world.replace(node, job)
    assert await submitted == 8


@simulated
async def test_an_engine_learns_the_flows_of_unlisted_children_from_a_waiting_parent(world):
    hidden = {"inner": flow(flows.sleep(200) | flows.identity, name="inner")}

    async def outer(n):
        return await flows.child(hidden["inner"])(n)

    hidden["outer"] = flow(outer, durable=True)

    @durable
    async def job(n):
        return await flows.child(hidden["outer"])(n)

    node = await world.start(job)
    submitted = await world.client.submit(job, 4)
    await asyncio.sleep(100)
    await world.replace(node, job)
    assert await submitted == 4


@simulated
async def test_a_cancelled_parent_waits_for_the_cleanup_of_its_child(world):
    undo_child = world.step("undo child", seconds=5)
    times = []
    undo_parent = world.step("undo parent", lambda _: times.append(world.sim.time()))

    @flow(durable=True)
    async def child():
        try:
            await flows.sleep("1d")
        finally:
            await undo_child()

    @durable
    async def job():
        try:
            await flows.child(child)()
        finally:
            await undo_parent()

    await world.start(job, child)
    submitted = await world.client.submit(job)
    await asyncio.sleep(100)
    await world.client.cancel(submitted.id)
    with pytest.raises(JobCancelled):
        await submitted
    assert world.ran == [("undo child", None), ("undo parent", None)]
    assert times[0] > 105
    assert {each.status for each in await world.client.jobs()} == {"cancelled"}


@simulated
async def test_resuming_a_parent_resumes_the_child_that_has_failed(world):
    child = flow(world.step("first") | world.step("second", failures=1), name="child")
    parent = flow(flows.child(child), name="parent")
    await world.start(parent, child)
    job = await world.client.submit(parent, 1)
    with pytest.raises(ValueError, match="second failed"):
        await job
    await world.client.resume(job.id)
    assert await job == 1
    assert world.runs == {"first": 1, "second": 2}


@pytest.mark.parametrize("unwanted", [0, 300])
@simulated
async def test_events_of_many_names_arrive_in_the_order_in_which_they_were_sent(world, unwanted):
    @durable
    async def job():
        got = []

        async def take_two(name):
            for _ in range(2):
                got.append(await flows.wait_for_event(name, int))  # noqa: PERF401  # shared

        await asyncio.gather(*(take_two(f"part-{n}") for n in range(20)))
        return got

    submitted = await world.client.submit(job)
    await asyncio.gather(*(world.client.send_event(submitted.id, "a") for _ in range(unwanted)))
    for n in range(40):
        if n == 22:
            await world.start(job)
        await world.client.send_event(submitted.id, f"part-{7 * n % 20}", n)
    assert await submitted == list(range(40))
