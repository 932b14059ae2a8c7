"""Jobs whose code changes while they run."""

import asyncio

import pytest

from holon_actors import FlowTimeout, flow, flows
from holon_actors.durable import JobPaused
from tests.durable.kit import durable, simulated


class Shop:
    """The steps of an order. The first version stops at `ship`, with `reserve` and `charge`
    done.
    """

    def __init__(self, world):
        self.reserve, self.charge = world.step("reserve"), world.step("charge")
        self.ship, self.extra = world.step("ship", seconds=5), world.step("extra")
        self.tidy = world.step("tidy", pure=True)
        self.first = self.pipe(self.reserve, self.charge, self.ship)

    def pipe(self, *steps):
        return flow(flows.pipe(*steps), name="job")

    def function(self, *steps):
        @durable
        async def job(value):
            for step in steps:
                value = await step(value)
            return value

        return job


async def change(world, changed):
    shop = Shop(world)
    node = await world.start(shop.first)
    job = await world.client.submit("job", 1)
    await world.until_ran("ship")
    return shop, job, await world.replace(node, changed(shop))


COMPATIBLE = {
    "a step at the end": lambda s: s.pipe(s.reserve, s.charge, s.ship, s.extra),
    "pure steps": lambda s: s.pipe(s.tidy, s.reserve, s.tidy, s.charge, s.tidy, s.ship),
    "a sleep": lambda s: s.pipe(s.reserve, flows.sleep(1), s.charge, s.ship),
    "without the first": lambda s: s.pipe(s.charge, s.ship),
    "without both": lambda s: s.pipe(s.ship, flows.identity),
    "retry": lambda s: s.pipe(s.reserve, flows.retry(s.charge), flows.retry(s.ship)),
    "timeout": lambda s: s.pipe(flows.timeout(s.reserve | s.charge, 1), flows.timeout(s.ship, 60)),
    "a function": lambda s: s.function(s.reserve, s.charge, s.ship),
    "another order": lambda s: s.pipe(s.charge, s.reserve, s.ship),
}

INCOMPATIBLE = {
    "renamed": lambda s: s.pipe(s.reserve, flow(s.charge, name="pay"), s.ship),
    "renamed in flight": lambda s: s.pipe(s.reserve, s.charge, flow(s.ship, name="send")),
    "another input": lambda s: s.pipe(s.reserve, flows.constant(2), s.charge, s.ship),
    "inserted": lambda s: s.pipe(s.reserve, s.extra, s.charge, s.ship),
    "ends early": lambda s: s.pipe(s.reserve, s.charge),
}


@pytest.mark.parametrize("name", COMPATIBLE)
@simulated
async def test_a_job_continues_after_a_compatible_change_and_again_after_a_crash(world, name):
    _, job, node = await change(world, COMPATIBLE[name])
    await world.until_ran("ship", 2)
    await world.replace(node, COMPATIBLE[name](Shop(world)))
    assert await job == 1
    assert (world.runs["reserve"], world.runs["charge"]) == (1, 1)


@pytest.mark.parametrize("name", INCOMPATIBLE)
@simulated
async def test_an_incompatible_change_pauses_before_any_effect_and_a_rollback_continues(
    world, name
):
    shop, job, node = await change(world, INCOMPATIBLE[name])
    with pytest.raises(JobPaused) as raised:
        await job
    assert raised.value.reason == "flow-changed"
    assert raised.value.step in ("charge", "ship")
    assert [name for name, _ in world.ran] == ["reserve", "charge", "ship"]
    await world.stop(node)
    await world.start(shop.first)
    assert await job == 1
    assert world.runs == {"reserve": 1, "charge": 1, "ship": 2}


@pytest.mark.slow
@simulated
async def test_force_accepts_a_change_and_the_missing_step_runs(world):
    _, job, _ = await change(world, INCOMPATIBLE["inserted"])
    await world.until(job, "paused")
    with pytest.raises(JobPaused):
        await (await world.client.resume(job.id))
    assert await (await world.client.resume(job.id, force=True)) == 1
    assert world.runs == {"reserve": 1, "charge": 1, "extra": 1, "ship": 2}


@pytest.mark.slow
@simulated
async def test_an_engine_that_runs_already_continues_a_job_that_another_one_pauses(world):
    shop, job, _ = await change(world, INCOMPATIBLE["renamed"])
    node = await world.start(shop.first)
    world.sim.pause(node)
    await world.until(job, "paused")
    world.sim.resume(node)
    await world.until(job, "done")


@simulated
async def test_branches_that_are_rewritten_as_tasks_find_their_records(world):
    one, other, last = world.step("one"), world.step("other"), world.step("last", seconds=5)

    @durable
    async def rewritten(value):
        return await last(list(await asyncio.gather(one(value), other(value))))

    node = await world.start(flow(flows.parallel([one, other]) | last, name="job"))
    job = await world.client.submit("job", 1)
    await world.until_ran("last")
    await world.replace(node, rewritten)
    assert await job == [1, 1]
    assert world.runs == {"one": 1, "other": 1, "last": 2}


@simulated
async def test_removing_a_finished_sleep_does_not_end_a_later_one(world):
    middle = world.step("middle")
    node = await world.start(flow(flows.sleep(1) | middle | flows.sleep(40), name="job"))
    job = await world.client.submit("job", 1)
    await asyncio.sleep(5)
    await world.replace(node, flow(middle | flows.sleep(40), name="job"))
    await job
    assert 41 <= world.sim.time() < 43


@pytest.mark.parametrize(
    ("before", "after", "ends_at"),
    [
        ([1, 100], [100], 101),
        ([100], [70, 100], 170),
        (["a", 100], [7, "a", 100], 107),
        ([1, "a", 100], [7, 1, "a", 100], 108),
        ([100, "a", 100], [7, "a", 100], 200),
        ([1, "a", 100], [100, "a", 7], 101),
        (["a", 100], [7, "a", 50], 107),
        (["a", 100], [7, "a", 500, 20], 127),
        (["a", 100], [7, 8, "a", 100], 115),
        (["a", "a", 100], [7, "a", 8, "a", 50], 115),
        ([1, "a", 100], [7, 1, "a", 50], 108),
        ([1, "a", 100], ["a", 50], 101),
        (["a", 100], ["a", 50, 20, 100], 220),
    ],
)
@simulated
async def test_a_sleep_that_has_started_keeps_its_end_when_others_change(
    world, before, after, ends_at
):
    def version(parts):
        stages = (world.step(each) if each == "a" else flows.sleep(each) for each in parts)
        return flow(flows.pipe(*stages, flows.identity), name="job")

    node = await world.start(version(before))
    job = await world.client.submit("job", 1)
    await asyncio.sleep(5)
    await world.replace(node, version(after))
    await job
    assert ends_at <= world.sim.time() < ends_at + 2


@pytest.mark.parametrize(
    "build_wait",
    [
        lambda timeout: flows.wait_for_event("approved", timeout=timeout),
        lambda timeout: flows.wait_for_any({"approved": bool, "denied": bool}, timeout=timeout),
    ],
)
@simulated
async def test_a_wait_for_an_event_keeps_its_end_when_its_timeout_is_removed(world, build_wait):
    node = await world.start(flow(build_wait(100), name="job"))
    job = await world.client.submit("job", 1)
    await asyncio.sleep(5)
    await world.replace(node, flow(build_wait(None), name="job"))
    with pytest.raises(FlowTimeout) as raised:
        await job
    assert raised.value.seconds == pytest.approx(100, abs=1)
    assert 100 <= world.sim.time() < 102


@pytest.mark.parametrize("restart_at", [50, 103, 110])
@simulated
async def test_added_and_changed_sleeps_keep_their_ends_after_another_restart(world, restart_at):
    step = world.step("a")
    changed = flow(flows.sleep(7) | flows.sleep(8) | step | flows.sleep(50), name="job")
    node = await world.start(flow(step | flows.sleep(100), name="job"))
    job = await world.client.submit("job", 1)
    await asyncio.sleep(5)
    await world.stop(node)
    node = await world.start(changed)
    await asyncio.sleep(restart_at - world.sim.time())
    await world.stop(node)
    await world.start(changed)
    await job
    assert 115 <= world.sim.time() < 117


@simulated
async def test_a_job_runs_on_its_version_while_an_engine_has_it_and_else_on_the_newest(world):
    def version(number):
        return flow(flows.sleep(20) | flows.constant(number), name="job", version=number)

    old = await world.start(version("1"))
    await world.start(version("2"), version("3"))
    jobs = [await world.client.submit(each) for each in (version("1"), version("2"), "job")]
    assert [await each for each in jobs] == ["1", "2", "3"]
    job = await world.client.submit(version("1"))
    await world.until(job, "waiting")
    world.sim.crash(old)
    assert await job == "3"
