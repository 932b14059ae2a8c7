"""One `resume` repeats all failures that have ended a job, and continues its descendants."""

import asyncio
from contextlib import suppress

import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.durable import JobCancelled, JobNotFound, JobPaused, JobTimeout
from tests.durable.kit import durable, simulated


async def failed(world, job, *others, **options):
    await world.start(job, *others)
    submitted = await world.client.submit(job, id="job", **options)
    await world.until(submitted, "failed")


async def resumed(world, *, force=False):
    return await (await world.client.resume("job", force=force))


async def raise_all(work):
    if errors := [each for each in await asyncio.gather(*work, return_exceptions=True) if each]:
        raise ExceptionGroup("uploads have failed", errors)


async def raise_the_last(work):
    if errors := [each for each in await asyncio.gather(*work, return_exceptions=True) if each]:
        raise errors[-1]


async def raise_a_count(work):
    if errors := [each for each in await asyncio.gather(*work, return_exceptions=True) if each]:
        raise RuntimeError(f"{len(errors)} uploads have failed")


async def gather(work):
    await asyncio.gather(*work)


async def task_group(work):
    async with asyncio.TaskGroup() as group:
        for each in work:
            group.create_task(each)


@pytest.mark.parametrize("as_children", [False, True])
@pytest.mark.parametrize("run_all", [raise_all, raise_the_last, raise_a_count, gather, task_group])
@simulated
async def test_one_resume_repeats_all_concurrent_failures(world, run_all, as_children):
    steps = [world.step(name, seconds=1, failures=1) for name in "abc"]

    @durable
    async def job():
        await run_all([(flows.child(each) if as_children else each)() for each in steps])

    await failed(world, job, *steps)
    await resumed(world)
    assert world.runs == {"a": 2, "b": 2, "c": 2}


@simulated
async def test_failures_from_which_the_code_has_recovered_are_not_repeated(world):
    first, optional, ignored, last = (world.step(name, failures=1) for name in "abcd")
    instead = world.step("instead")

    async def branch():
        with suppress(ValueError):
            await optional()

    @durable
    async def job():
        await first.fallback(instead)()
        await asyncio.gather(ignored(), return_exceptions=True)
        await raise_all([branch(), last()])

    await failed(world, job)
    await resumed(world)
    assert world.runs == {"a": 1, "instead": 1, "b": 1, "c": 1, "d": 2}


@pytest.mark.parametrize("as_child", [False, True])
@pytest.mark.parametrize("force", [False, True])
@simulated
async def test_only_force_also_repeats_the_failure_whose_cleanup_has_failed(world, force, as_child):
    work, close = world.step("work", seconds=5, failures=1), world.step("close", failures=1)

    @durable
    async def job():
        try:
            await work()
        finally:
            await (flows.child(close) if as_child else close)()

    await failed(world, job, close)
    with suppress(ValueError):
        await resumed(world, force=force)
    assert [name for name, _ in world.ran[2:]] == (["work", "close"] if force else ["close"])
    assert len(await world.client.jobs(flow="close")) == as_child


@simulated
async def test_a_resume_after_a_timeout_repeats_the_failures_that_the_code_has_not_seen(world):
    steps = world.step("quick", failures=1), world.step("slow", seconds=3)

    @durable
    async def job():
        await flows.sleep(8)
        await raise_all([each() for each in steps])

    await failed(world, job, timeout=10)
    with pytest.raises(JobTimeout):
        await world.client.job("job")
    await resumed(world)
    assert world.runs == {"quick": 2, "slow": 2}


@simulated
async def test_each_resume_replaces_a_cancelled_child_by_a_job_with_a_new_id(world):
    hotel, flight = world.step("hotel", seconds=1, failures=3), world.step("flight", seconds=5)
    job = flow(flows.parallel([flows.child(hotel), flows.child(flight)]), name="job")
    await failed(world, job, hotel, flight)
    for _ in range(2):
        with pytest.raises(ValueError, match="hotel failed"):
            await resumed(world)
    assert await resumed(world) == [None, None]
    flights = await world.client.jobs(flow="flight")
    assert [each.status for each in flights] == ["done", "cancelled", "cancelled", "cancelled"]


@simulated
async def test_a_resume_that_one_descendant_rejects_changes_no_job(world):
    plain, charge = world.step("plain", failures=1), world.step("charge", failures=1)

    @flow(durable=True)
    async def compensated():
        try:
            await charge()
        finally:
            await world.step("undo")()

    @durable
    async def job():
        await raise_all([flows.child(plain)(), flows.child(compensated)()])

    await failed(world, job, plain, compensated)
    with pytest.raises(ConfigError, match="'undo' ran after the failure"):
        await resumed(world)
    assert {each.status for each in await world.client.jobs()} == {"failed"}
    await resumed(world, force=True)


@simulated
async def test_two_clients_that_resume_at_once_repeat_the_cleanup_once(world):
    @durable
    async def job():
        try:
            await flows.sleep("1d")
        finally:
            await world.step("refund", seconds=1, failures=1)()

    await world.start(job)
    submitted = await world.client.submit(job, id="job")
    await asyncio.sleep(1)
    infos = await asyncio.gather(submitted.cancel(), submitted.cancel())
    assert [each.status for each in infos] == ["failed", "failed"]
    outcomes = await asyncio.gather(resumed(world), resumed(world), return_exceptions=True)
    assert [type(each) for each in outcomes] == [JobCancelled, JobCancelled]
    assert world.runs == {"refund": 2}
    with pytest.raises(ConfigError, match="is cancelled"):
        await resumed(world)
    with pytest.raises(JobNotFound):
        await world.client.resume("other")


# --- paused descendants ---


class Family:
    """A job with a child whose own child pauses until it is fixed."""

    def __init__(self, wrap=lambda child: child):
        self.is_fixed = False

        @flow(durable=True)
        async def grandchild(_=None):
            if not self.is_fixed:
                await asyncio.to_thread(print)
            return "fixed"

        child = flow(flows.child(grandchild) | flows.identity, name="child")
        self.job = flow(wrap(flows.child(child)) | flows.identity, name="job")
        self.flows = self.job, child, grandchild

    async def start(self, world):
        await world.start(*self.flows)
        with pytest.raises(JobPaused) as raised:
            await world.client.execute(self.job, id="job")
        return raised.value


@simulated
async def test_ancestors_name_a_paused_job_and_a_resume_of_the_topmost_continues_it(world):
    family = Family()
    error = await family.start(world)
    paused, child, _ = await world.client.jobs()
    assert (error.id, error.reason, paused.id in error.detail) == ("job", "child-paused", True)
    for job_id in ("job", child.id):
        details = await world.client.describe(job_id)
        assert (details.info.status, details.reason) == ("waiting", "child-paused")
        assert details.paused_child == paused.id
    family.is_fixed = True
    assert await resumed(world) == "fixed"
    assert (await world.client.describe("job")).reason is None


@simulated
async def test_the_timers_of_a_job_run_while_a_descendant_is_paused(world):
    await Family(lambda child: flows.timeout(child, 100).fallback(flows.constant("late"))).start(
        world
    )
    await asyncio.sleep(101)
    assert await world.client.job("job") == "late"
    assert [each.status for each in await world.client.jobs()] == ["cancelled", "cancelled", "done"]


@simulated
async def test_a_cancellation_ends_a_paused_descendant_and_callers_see_no_more_of_the_pause(world):
    await Family().start(world)
    await world.client.cancel("job")
    with pytest.raises(JobCancelled):
        await world.client.job("job")
    paused, *_ = await world.client.jobs()
    assert "without its cleanup" in paused.error


@simulated
async def test_a_job_does_not_report_the_paused_job_of_a_sibling(world):
    other = flow(flows.child(world.step("slow", seconds=30)) | flows.identity, name="other")
    family = Family(lambda child: flows.parallel([child, flows.child(other)]))
    await family.start(world)
    (sibling,) = await world.client.jobs(flow="other")
    assert await world.client.job(sibling.id) is None


def paying(world, depth=1):
    """Return a job whose descendant `pay` charges, and then fails once."""
    mail = world.step("mail", seconds=5, failures=1)
    job = flow(world.step("charge", idempotent=False) | mail, name="pay")
    for name in ["between", "job"][-depth:]:
        job = flow(flows.child(job) | flows.identity, name=name)
    return job


@pytest.mark.parametrize("key", [None, "a"])
@pytest.mark.parametrize("depth", [1, 2])
@pytest.mark.parametrize("loss", ["deleted", "reused", "cancelled"])
@simulated
async def test_a_lost_descendant_that_may_not_repeat_needs_force(world, loss, depth, key):
    await world.start(paying(world, depth), world.step("other"))
    job = await world.client.submit("job", 7, id="job", key=key)
    await world.until_ran("mail")
    (child,) = await world.client.jobs(flow="pay")
    if loss == "cancelled":
        await world.client.cancel(child.id)
    await world.until(job, "failed")
    if loss != "cancelled":
        await world.client.delete(child.id)
    if loss == "reused":
        await world.client.execute("other", 8, id=child.id)
    with pytest.raises(ConfigError, match=r"child 'pay' was .* with force"):
        await resumed(world)
    assert await resumed(world, force=True) == 7
    assert world.runs["charge"] == 2


@pytest.mark.slow
@pytest.mark.parametrize("is_reused", [False, True])
@simulated
async def test_a_child_that_expires_between_resume_and_replay_does_not_run_again(world, is_reused):
    await world.start(paying(world), world.step("other"), retention=20)
    job = await world.client.submit("job", 7, id="job", key="a")
    await world.until(job, "failed")
    (child,) = await world.client.jobs(flow="pay")
    await world.client.suspend("job")
    await asyncio.sleep(5)
    await world.client.resume("job")
    await asyncio.sleep(120)
    if is_reused:
        await world.client.execute("other", 8, id=child.id)
    await world.client.unsuspend("job")
    with pytest.raises(JobNotFound, match="the child job"):
        await world.client.job("job")
    assert world.runs["charge"] == 1
    assert await resumed(world, force=True) == 7


@pytest.mark.parametrize("parent", ["continues", "fails", "is resumed"])
@pytest.mark.parametrize("is_direct", [True, False])
@simulated
async def test_a_descendant_shares_only_the_place_of_a_job_that_waits(world, is_direct, parent):
    fail, work = world.step("fail", failures=1), world.step("work", seconds=20)

    @flow(durable=True)
    async def between(name):
        for _ in range(2):
            await flows.child(tree)(name)

    @flow(durable=True, key_concurrency=1)
    async def tree(name):
        if name == "parent":
            with suppress(ValueError if parent == "continues" else ()):
                await flows.child(tree if is_direct else between)("child")
        await (fail | work)(name)

    await world.start(tree, between)
    first, _ = await world.client.submit_many(tree, ["parent", "next"], key="a")
    await world.until_ran("work")
    jobs = await world.client.jobs(flow=tree if is_direct else between, status="failed")
    child = await world.client.resume(next(each.id for each in jobs if each.id != first.id))
    await asyncio.sleep(10)
    assert world.runs["work"] == 1
    if parent == "is resumed":
        await (await world.client.resume(first.id))
    await child
