"""What a cancellation reaches, what waits for it, and how cleanup is protected."""

import asyncio
import os
import signal
import time
from contextlib import suppress
from pathlib import Path

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, JobCancelled, JobPaused, JobTimeout
from holon_actors.durable.claiming import claimer
from holon_actors.testing import Simulation
from tests.durable.bank import Account, Read, action
from tests.durable.kit import World, durable, simulated
from tests.support.soak import SOAK
from tests.support.waiting import until


class Log(list):
    """What steps have done, in order."""

    def step(self, name, seconds=0.0, *, unwinding_s=0.0, error=None):
        async def run(_=None):
            try:
                await asyncio.sleep(seconds)
            except asyncio.CancelledError:
                await asyncio.sleep(unwinding_s)
                self.append(f"{name} cancelled")
                raise
            if error is not None:
                raise error
            self.append(name)

        return flow(run, name=name)


@pytest.fixture
def log():
    return Log()


async def outcome_of_cancel(world, job, *others, after_s=1.0):
    """Cancel a job after some time, and return its error or its result."""
    await world.start(job, *others)
    submitted = await world.client.submit(job, id="job")
    await asyncio.sleep(after_s)
    await submitted.cancel()
    (outcome,) = await asyncio.gather(submitted, return_exceptions=True)
    return outcome


def undone(work, undo):
    @flow(durable=True, name=f"undone by {undo.meta.name}")
    async def function(_=None):
        try:
            await work()
        except BaseException:
            await undo()
            raise

    return function


def forever():
    return flows.wait_for_event("never")()


# --- cancelled work finishes first ---


@pytest.mark.parametrize("wait_s", [5, 200], ids=["in memory", "released"])
@simulated
async def test_an_undo_waits_for_a_child_that_timed_out_also_after_a_crash(world, log, wait_s):
    child = undone(forever, log.step("undo child", wait_s))
    job = undone(flows.timeout(flows.child(child), 2), log.step("undo parent"))
    await world.start(child)
    node = await world.start(job)
    submitted = await world.client.submit(job)
    await asyncio.sleep(3)
    await world.replace(node, job)
    with pytest.raises(flows.FlowTimeout):
        await submitted
    assert log == ["undo child", "undo parent"]


@simulated
async def test_another_branch_does_not_wait_for_a_cancelled_child(world, log):
    child = undone(forever, log.step("undo child", 30))
    late = flows.timeout(flows.child(child), 2).fallback(log.step("instead"))
    job = flow(flows.parallel([late, log.step("first", 5) | log.step("second")]), name="job")
    await world.start(job, child)
    await world.client.execute(job)
    assert log == ["first", "second", "undo child", "instead"]


@simulated
async def test_the_time_limit_of_an_undo_starts_when_the_cancelled_work_has_finished(world, log):
    job = undone(log.step("work", 99, unwinding_s=20), flows.timeout(log.step("undo", 1), 5))
    assert isinstance(await outcome_of_cancel(world, job), JobCancelled)
    assert log == ["work cancelled", "undo"]


@action
async def slow_deposit(account):
    await asyncio.sleep(30)
    account.state.amount += 1


@pytest.mark.parametrize("crashes", [False, True])
@simulated
async def test_an_undo_waits_for_the_reply_of_an_entity_also_after_a_crash(world, crashes):
    @flow
    async def balance():
        seen.append((world.sim.time() > 30, (await Account.ref("ada").ask(Read())).amount))

    seen = []
    job = undone(lambda: Account.ref("ada").ask(slow_deposit), balance)
    await world.start(entities=[Account])
    node = await world.start(job)
    submitted = await world.client.submit(job)
    await asyncio.sleep(1)
    await submitted.cancel()
    if crashes:
        await world.replace(node, job)
    with pytest.raises(JobCancelled):
        await submitted
    assert seen == [(True, 1)]
    assert await world.steps(submitted) == [("Account.ask", "done"), ("balance", "done")]


@flow(isolation="process")
def stubborn(directory: str) -> None:
    def finish(*_):
        time.sleep(0.2)
        Path(directory, "effect").touch()
        os._exit(0)

    signal.signal(signal.SIGTERM, finish)
    Path(directory, "started").touch()
    signal.pause()


@pytest.mark.system
async def test_a_step_waits_for_the_exit_of_a_process_that_has_lost_a_race(tmp_path):
    @durable
    async def job():
        await flows.race([stubborn, flows.wait_for_event("enough")])(str(tmp_path))
        return await flows.step(os.listdir, str(tmp_path))

    async with DurableEngine(":memory:", [job]) as engine:
        submitted = await engine.submit(job)
        await until((tmp_path / "started").exists)
        await engine.send_event(submitted.id, "enough")
        assert "effect" in await submitted


@pytest.mark.parametrize("has_undo", [False, True])
@pytest.mark.parametrize("together", [False, True])
@simulated
async def test_a_step_under_the_shield_of_asyncio_runs_once_to_its_end(
    world, log, together, has_undo
):
    charge = log.step("charge", 10)

    async def work():
        await asyncio.shield(asyncio.gather(charge()) if together else charge())

    job = undone(work, log.step("refund")) if has_undo else durable(work)
    assert isinstance(await outcome_of_cancel(world, job), JobCancelled)
    assert log == ["charge", "refund"][: 1 + has_undo]


# --- cleanup is not interrupted ---


async def in_a_group(*steps):
    async with asyncio.TaskGroup() as group:
        for step in steps:
            group.create_task(step())


CLEANUPS = {
    "step": lambda step: step(),
    "gather": lambda step: asyncio.gather(step()),
    "task group": in_a_group,
    "task": lambda step: asyncio.create_task(step()),
    "timeout": lambda step: flows.timeout(step, 60)(),
    "race": lambda step: flows.race([step, flows.sleep(60)])(),
    "repeat": lambda step: flows.repeat(step, 1)(),
    "shielded child": lambda step: flows.shield(flows.child(step))(),
}
SURROUNDINGS = {
    "function": lambda work: work(),
    "gather": lambda work: asyncio.gather(work()),
    "task group": in_a_group,
    "timeout": lambda work: flows.timeout(flow(work, durable=True), 60)(),
}


@pytest.mark.parametrize("around", SURROUNDINGS)
@pytest.mark.parametrize("cleanup", CLEANUPS)
@simulated
async def test_a_cancellation_is_raised_once_by_the_first_call_after_the_cleanup(
    world, log, cleanup, around
):
    first, second, onward = log.step("first", 10), log.step("second", 10), log.step("onward")

    async def work():
        try:
            await flows.sleep(0.1)
        finally:
            await CLEANUPS[cleanup](first)
            await second()

    @durable
    async def job():
        try:
            await SURROUNDINGS[around](work)
            await onward()
        except asyncio.CancelledError:
            await flows.sleep(1)
            await log.step("noticed")()
            raise

    assert isinstance(await outcome_of_cancel(world, job), JobCancelled)
    assert log == ["first", "second", "noticed"]


@pytest.mark.parametrize("around", SURROUNDINGS)
@simulated
async def test_a_cancellation_is_not_lost_when_the_error_of_a_handler_is_caught(world, log, around):
    work = undone(log.step("work", error=KeyError()), log.step("undo", 10))

    @durable
    async def job():
        with suppress(Exception):
            await SURROUNDINGS[around](work.body.wrapped_function)
        await log.step("onward")()

    assert isinstance(await outcome_of_cancel(world, job), JobCancelled)
    assert log == ["undo"]


@simulated
async def test_a_cancellation_is_not_lost_in_a_group_that_waits_for_its_cancelled_tasks(world, log):
    both = flows.parallel([undone(forever, log.step("undo", 10)), log.step("x", error=KeyError())])
    job = flow(both.fallback(log.step("instead")), name="job")
    assert isinstance(await outcome_of_cancel(world, job), JobCancelled)
    assert log == ["undo"]


@pytest.mark.parametrize("error", [None, KeyError("own")])
@simulated
async def test_a_function_that_finishes_with_its_cleanup_keeps_its_outcome(world, log, error):
    @durable
    async def job():
        try:
            await log.step("work", error=error)()
            return "own"
        finally:
            await log.step("close", 10)()

    assert "own" in repr(await outcome_of_cancel(world, job))


@simulated
async def test_the_backoff_of_a_retry_in_a_handler_outlasts_the_timeout_of_the_job(world):
    undo = flows.retry(world.step("undo", failures=2), 2, delay=20)
    job = undone(world.step("work", failures=1), undo)
    await world.start(job)
    with pytest.raises(ValueError, match="work failed"):
        await world.client.execute(job, timeout=5)
    assert world.runs == {"work": 1, "undo": 3}


@pytest.mark.parametrize("wait", ["sleep", "event", "child", "fallback"])
@simulated
async def test_waits_in_a_handler_and_the_second_flow_of_a_fallback_are_cancelled(world, log, wait):
    fail, slow = log.step("fail", error=KeyError()), log.step("slow", 99)
    waits = {
        "sleep": flows.sleep(99),
        "event": flows.wait_for_event("x"),
        "child": flows.child(slow),
    }
    job = undone(fail, waits[wait]) if wait in waits else flow(fail.fallback(slow), name="job")
    assert isinstance(await outcome_of_cancel(world, job), JobCancelled)
    assert world.sim.time() < 5


@simulated
async def test_a_timeout_waits_for_the_cleanup_inside_it_and_ends_the_cleanup_around_it(world, log):
    @durable
    async def job():
        try:
            await flows.timeout(undone(log.step("x", error=KeyError()), log.step("inner", 9)), 2)()
        finally:
            await flows.timeout(log.step("outer", 9), 2)()

    await world.start(job)
    with pytest.raises(flows.FlowTimeout):
        await world.client.execute(job)
    assert log == ["inner", "outer cancelled"]


@simulated
async def test_a_handler_can_cancel_a_task_that_it_has_started(world, log):
    @durable
    async def job():
        try:
            await forever()
        finally:
            heartbeat = asyncio.create_task(log.step("heartbeat", 999)())
            await log.step("undo", 5)()
            heartbeat.cancel()

    assert isinstance(await outcome_of_cancel(world, job), JobCancelled)
    assert log == ["undo", "heartbeat cancelled"]


@simulated
async def test_a_shield_protects_sleeps_and_events_across_a_crash(world, log):
    waits = flows.sleep("5min") | flows.wait_for_event("returned") | log.step("refund")
    job = flow(flows.shield(waits) | log.step("onward"), name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job)
    await asyncio.sleep(1)
    await submitted.cancel()
    await world.replace(node, job)
    await world.client.send_event(submitted.id, "returned")
    with pytest.raises(JobCancelled):
        await submitted
    assert log == ["refund"]


@simulated
async def test_tasks_that_outlive_the_function_are_cancelled_once_and_run_their_handlers(
    world, log
):
    undo = flow(flows.sleep(100) | log.step("undo"), name="later")

    @durable
    async def job():
        cancelled_before = asyncio.create_task(undone(forever, undo)())
        tasks = [asyncio.create_task(undone(log.step("work", 99), log.step("quick"))())]
        await flows.sleep(1)
        cancelled_before.cancel()
        await flows.sleep(1)
        return len(tasks)

    await world.start(job)
    assert await world.client.execute(job) == 1
    assert log == ["work cancelled", "quick", "undo"]


@simulated
async def test_a_task_that_ignores_its_cancellation_and_calls_nothing_is_left_behind(world):
    async def deaf():
        with suppress(asyncio.CancelledError):
            await asyncio.Event().wait()
        await asyncio.Event().wait()

    @durable
    async def job():
        task = asyncio.create_task(deaf())
        await flows.sleep(1)
        return task.done()

    await world.start(job)
    assert await world.client.execute(job) is False


# --- no failure is hidden ---


HIDING = {
    "function": lambda work: work(),
    "gather": lambda work: asyncio.gather(forever(), work()),
    "gather with exceptions": lambda work: asyncio.gather(work(), return_exceptions=True),
    "race": lambda work: flows.race([work, flows.sleep(99)])(),
    "retry": lambda work: flows.retry(work, 3)(),
    "fallback": lambda work: work.fallback(flows.sleep(1))(),
    "child": lambda work: flows.child(work)(),
}


@pytest.mark.parametrize("around", HIDING)
@simulated
async def test_failed_cleanup_fails_a_cancelled_job_and_a_resume_repeats_only_that(world, around):
    work = undone(world.step("work", seconds=99), world.step("refund", seconds=1, failures=1))
    job = undone(lambda: HIDING[around](work), flows.sleep(0))
    assert repr(await outcome_of_cancel(world, job)) == "ValueError('refund failed')"
    assert (await world.client.describe("job")).info.status == "failed"
    with pytest.raises(JobCancelled):
        await (await world.client.resume("job"))
    assert world.runs == {"work": 1, "refund": 2}


@simulated
async def test_the_failed_cleanup_of_a_loser_fails_the_job_at_its_end(world):
    loser = undone(forever, world.step("refund", failures=1))
    job = flow(flows.race([loser, world.step("winner", seconds=1)]), name="job")
    await world.start(job)
    with pytest.raises(ValueError, match="refund failed"):
        await world.client.execute(job, 7, id="job")
    assert await (await world.client.resume("job")) == 7
    assert world.runs == {"winner": 1, "refund": 2}


@pytest.mark.parametrize("how", ["await", "gather", "exception"])
@simulated
async def test_failed_cleanup_that_the_code_has_seen_does_not_fail_the_job(world, how):
    work = undone(forever, world.step("refund", failures=1))

    @durable
    async def job():
        task = asyncio.create_task(work())
        await flows.sleep(1)
        task.cancel()
        if how == "gather":
            return str((await asyncio.gather(task, return_exceptions=True))[0])
        if how == "exception":
            await asyncio.wait([task])
            return str(task.exception())
        try:
            await task
        except ValueError as error:
            return str(error)

    await world.start(job)
    assert await world.client.execute(job) == "refund failed"


@simulated
async def test_after_a_timeout_with_failed_cleanup_a_resume_ends_with_the_timeout(world):
    job = undone(forever, world.step("refund", failures=1))
    await world.start(job)
    with pytest.raises(ValueError, match="refund failed"):
        await world.client.execute(job, id="job", timeout=2)
    with pytest.raises(JobTimeout):
        await (await world.client.resume("job"))


@simulated
async def test_a_job_that_pauses_in_its_cleanup_stays_paused_and_cancelled(world, log):
    @flow(durable=True)
    async def undo():
        if not is_fixed:
            await asyncio.to_thread(print)
        await log.step("undo")()

    is_fixed = False
    assert isinstance(await outcome_of_cancel(world, undone(forever, undo)), JobPaused)
    assert (await world.client.cancel("job")).status == "paused"
    is_fixed = True
    with pytest.raises(JobCancelled):
        await (await world.client.resume("job"))
    assert log == ["undo"]


# --- capacity, and leaving memory ---


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_many_parents_stop_on_a_full_engine_while_other_jobs_run(monkeypatch):
    parents = 10_000 if SOAK else 60
    monkeypatch.setattr(claimer, "_STOPPING_MAX", 1_000 if SOAK else 10)

    async def scenario(sim):
        world = World(sim)
        child = flow(flows.sleep("1d") | flows.identity, name="child")
        export, undo = world.step("export", seconds=90_000), world.step("undo", seconds=0.5)
        later = flows.sleep("10min") | export
        job = undone(lambda: in_a_group(flows.child(child), later), undo)
        ping = world.step("ping")
        await world.start(job, child, ping, max_concurrency=200 if SOAK else 5)
        jobs = [await world.client.submit(job) for _ in range(parents)]
        await asyncio.sleep(700)
        await asyncio.gather(*(each.cancel() for each in jobs))
        await world.client.execute(ping)
        outcomes = await asyncio.gather(*jobs, return_exceptions=True)
        assert {type(each) for each in outcomes} == {JobCancelled}
        assert len(await world.client.jobs(3 * parents, status="cancelled")) == 2 * parents
        assert world.ran[-1][0] == "undo"
        assert world.runs["undo"] == parents

    Simulation(seed=1, steps_max=10**9).run(scenario)


@simulated
async def test_an_engine_whose_slots_stay_taken_stops_a_job_and_its_child(world):
    child, busy = flow(flows.sleep("1d"), name="child"), world.step("busy", seconds=90_000)
    job = flow(flows.child(child) | flows.identity, name="job")
    await world.start(job, child, busy, max_concurrency=1)
    submitted = await world.client.submit(job)
    await asyncio.sleep(100)
    await world.client.submit(busy)
    await world.until_ran("busy")
    assert (await submitted.cancel()).status == "cancelled"


@pytest.mark.parametrize("turns", range(0, 24, 2))
@simulated
async def test_a_shutdown_cancels_no_child_at_whatever_moment(world, turns):
    child = world.step("child", seconds=5)
    job = undone(flows.child(child), world.step("undo"))
    node = await world.start(job, child)
    await world.engines[node].submit(job, id="job")
    for _ in range(turns):
        await asyncio.sleep(0)
    await world.stop(node, timeout=0)
    await world.start(job, child)
    await world.client.job("job")
    assert [each.status for each in await world.client.jobs(flow="child")] == ["done"]
    assert "undo" not in world.runs


@simulated
async def test_a_shutdown_hands_a_job_over_only_when_its_cancelled_step_has_exited(world, log):
    job = undone(log.step("work", 99, unwinding_s=0.9), log.step("undo"))
    node = await world.start(job)
    submitted = await world.client.submit(job)
    await asyncio.sleep(1)
    await world.start(job)
    await asyncio.gather(world.stop(node, timeout=0), submitted.cancel())
    assert log == ["work cancelled", "undo"]


@simulated
async def test_a_pause_in_one_task_cancels_no_child_of_another(world):
    child = world.step("child", seconds=5)

    async def pausing():
        await flows.sleep(1)
        await asyncio.to_thread(print)

    job = undone(lambda: in_a_group(flows.child(child), pausing), world.step("undo"))
    await world.start(job, child)
    with pytest.raises(JobPaused):
        await world.client.execute(job)
    (info,) = await world.client.jobs(flow="child")
    await world.client.job(info.id)
    assert world.runs == {"child": 1}
