"""Timers, cancel scopes and executors of asyncio and anyio in durable functions."""

import asyncio
from contextlib import asynccontextmanager, suppress
from contextvars import Context
from importlib.metadata import version
from itertools import count

import anyio
import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.durable import DurableEngine, JobPaused, OutcomeUnknown
from holon_actors.durable.replay import job_loop
from holon_actors.testing import TestEngine, crash_test
from tests.durable.kit import durable, simulated


@flow
async def echo(value):
    return value


@asynccontextmanager
async def fail_after(seconds):
    with anyio.fail_after(seconds):
        yield


limits = pytest.mark.parametrize("limit", [asyncio.timeout, fail_after])


@pytest.mark.slow
def test_every_kind_of_timer_is_skipped_in_tests_and_survives_a_crash_at_any_point():
    @durable
    async def job():
        loop, seen = asyncio.get_running_loop(), []
        start = loop.time()
        loop.call_later(7200, seen.append, "later")
        loop.call_at(start + 1800, seen.append, "at")
        seen.append(await echo(await asyncio.sleep(3600, "slept")))
        with suppress(TimeoutError):
            await asyncio.wait_for(flows.wait_for_event("never")(), 7200)
        await asyncio.wait([loop.create_future()], timeout=3600)
        with anyio.move_on_after(3600):
            await anyio.sleep_forever()
        assert abs(loop.time() - flows.now().timestamp()) < 0.002
        return seen, (loop.time() - start) // 3600

    def scenario(engine):
        assert engine.execute(job) == (["at", "slept", "later"], 5)

    assert crash_test(scenario, lambda _: True, faults=["crash"], flows=[job])


def test_a_timer_that_is_cancelled_before_the_job_waits_has_no_record():
    @durable
    async def job():
        async with asyncio.timeout(5):
            for _ in range(1_000):
                await asyncio.sleep(0)
        await echo(1)

    with TestEngine([job]) as engine:
        engine.execute(job, id="job")
        assert [each.name for each in engine.describe("job").steps] == ["echo"]


@pytest.mark.parametrize("adds", [False, True])
@simulated
async def test_a_deploy_may_add_or_remove_timers(world, adds):
    quick, slow = world.step("quick"), world.step("slow", seconds=50)

    def version(has_more):
        async def job():
            async with asyncio.timeout(900 if has_more else None):
                await asyncio.sleep(2 * has_more)
                await quick(1)
                async with asyncio.timeout(800 if has_more else None):
                    with suppress(TimeoutError):
                        async with asyncio.timeout(3):
                            await slow()
            await quick(2)
            await asyncio.sleep(has_more)
            await asyncio.sleep(500)

        return durable(job)

    node = await world.start(version(not adds))
    job = await world.client.submit("job")
    await asyncio.sleep(200)
    await world.replace(node, version(adds))
    await asyncio.wait_for(job, 330)
    assert world.runs == {"quick": 2, "slow": 1}


@simulated
async def test_a_sleep_whose_length_differs_in_each_replay_keeps_its_end(world):
    lengths = count(100)

    async def nap(n):
        await asyncio.sleep(next(lengths))
        await echo(n)
        await asyncio.sleep(next(lengths))
        return n + 1

    job = flow(flows.repeat(durable(nap), 3), name="naps")
    await world.start(job)
    assert await asyncio.wait_for(world.client.execute(job, 0), 700) == 3


@limits
@simulated
async def test_a_time_limit_waits_for_shields_and_cleanup_and_works_within_them(world, limit):
    work = world.step("work", seconds=5)

    @flow(durable=True)
    async def limited():
        done = []
        try:
            async with limit(1):
                try:
                    done.append(await flows.shield(work)("shielded"))
                    done.append(await work("too late"))
                finally:
                    done.append(await work("cleanup"))
        except TimeoutError:
            return done, asyncio.current_task().cancelling()

    @durable
    async def job():
        try:
            results = [await limited(), await flows.shield(limited)()]
        finally:
            results.append(await limited())
        return results

    await world.start(job)
    assert await world.client.execute(job) == [(["shielded", "cleanup"], 0)] * 3


@limits
@simulated
async def test_a_retry_and_a_resume_start_an_expired_time_limit_again(world, limit):
    durations = iter([9, 9, 0])

    @flow
    async def work():
        return await asyncio.sleep(next(durations), "done")

    @durable
    async def limited():
        async with limit(1):
            return await work()

    await world.start(flow(flows.retry(limited, 1), name="retried"))
    job = await world.client.submit("retried")
    with pytest.raises(TimeoutError):
        await job
    await world.client.resume(job.id)
    assert await world.client.job(job.id) == "done"


def test_an_anyio_group_cancels_its_tasks_in_the_order_of_their_start():
    @durable
    async def job():
        lock, stopped = anyio.Lock(), []

        async def hold(number):
            try:
                async with lock:
                    await anyio.sleep(60)
            finally:
                stopped.append(number)
                await echo(number)
                await anyio.Lock().acquire()

        async with anyio.create_task_group() as group:
            for number in range(20):
                group.start_soon(hold, number)
            await anyio.sleep(1)
            group.cancel_scope.cancel()
        return stopped

    with TestEngine([job]) as engine:
        assert engine.execute(job) == [*range(20)]


def test_nested_anyio_scopes_cancel_their_tasks_in_the_order_of_their_start():
    @durable
    async def job():
        stopped = []

        async def hold(number):
            try:
                with anyio.CancelScope(), anyio.move_on_after(3600):
                    await anyio.sleep_forever()
            finally:
                stopped.append(number)

        async with anyio.create_task_group() as group:
            for number in range(50):
                group.start_soon(hold, number)
            await anyio.sleep(1)
            group.cancel_scope.cancel()
        return stopped

    with TestEngine([job]) as engine:
        assert engine.execute(job) == [*range(50)]


def test_a_thread_of_anyio_pauses_the_job_before_it_starts():
    ran = []

    @durable
    async def job():
        with anyio.fail_after(60):
            await anyio.to_thread.run_sync(ran.append, 1)

    with TestEngine([job]) as engine, pytest.raises(JobPaused, match=r"a thread at .* in job"):
        engine.execute(job)
    assert not ran


def test_a_thread_of_anyio_runs_in_place_only_before_4_17():
    @durable
    async def job():
        with flows.inline_executor():
            return await asyncio.gather(*(anyio.to_thread.run_sync(abs, n) for n in (-1, -2)))

    with TestEngine([job]) as engine:
        if [*map(int, version("anyio").split(".")[:2])] < [4, 17]:
            assert engine.execute(job) == [1, 2]
        else:
            with pytest.raises(JobPaused, match=r"only asyncio.to_thread can run in place"):
                engine.execute(job)


def test_executor_calls_run_only_within_inline_executor():
    ran, to_thread = [], asyncio.to_thread

    @durable
    async def job():
        with flows.inline_executor():
            with pytest.raises(ZeroDivisionError):
                await to_thread(divmod, 1, 0)
            ran.extend(await asyncio.gather(to_thread(abs, -1), to_thread(abs, -2)))
        await to_thread(ran.append, 3)

    with TestEngine([job]) as engine, pytest.raises(JobPaused, match=r"a thread at .* in job"):
        engine.execute(job)
    assert ran == [1, 2]


@pytest.mark.slow
async def test_other_jobs_run_while_one_schedules_callbacks_until_it_pauses(monkeypatch):
    is_busy = asyncio.Event()

    def again():
        is_busy.set()
        asyncio.get_running_loop().call_soon(again)

    @durable
    async def job():
        again()
        await echo(1)

    monkeypatch.setattr(job_loop, "_REACTION_BATCHES", 10**9)
    async with DurableEngine(":memory:", [job, echo]) as engine:
        busy = await engine.submit(job)
        await is_busy.wait()
        assert await engine.execute(echo, 2) == 2
        monkeypatch.setattr(job_loop, "_REACTION_BATCHES", 10)
        with pytest.raises(JobPaused, match="endless series of callbacks"):
            await busy


def test_a_timer_never_expires_before_its_time():
    @durable
    async def job():
        loop = asyncio.get_running_loop()
        for seconds in (10, 1 / 3, 1e-6, 4e-7):
            deadline = loop.time() + seconds
            await asyncio.sleep(seconds)
            assert loop.time() >= deadline

    with TestEngine([job]) as engine:
        handle = engine.submit(job)
        engine.advance(10)
        handle.result()


async def within(limit, work):
    if limit is asyncio.wait_for:
        return await limit(work(), 1)
    async with limit(1):
        return await work()


@pytest.mark.parametrize("limit", [asyncio.timeout, asyncio.wait_for, fail_after])
@pytest.mark.parametrize(
    "around", [lambda f: flows.retry(f, 2), lambda f: flows.fallback(f, f), lambda f: f]
)
@simulated
async def test_a_step_that_a_time_limit_has_interrupted_repeats_only_with_force(
    world, limit, around
):
    charges = []

    @flow(idempotent=False)
    async def charge():
        charges.append("charged")
        await asyncio.sleep(9 if len(charges) == 1 else 0)

    @durable
    async def limited():
        await within(limit, charge)

    whole = around(limited)
    await world.start(flow(whole, name="pay"))
    job = await world.client.submit("pay")
    with pytest.raises(TimeoutError if whole is limited else OutcomeUnknown):
        await job
    with pytest.raises(ConfigError, match="force"):
        await world.client.resume(job.id)
    assert len(charges) == 1
    await world.client.resume(job.id, force=True)
    await world.client.job(job.id)
    assert len(charges) == 2


@pytest.mark.parametrize(
    "start",
    [
        lambda work: asyncio.create_task(work, context=Context()),
        lambda work: Context().run(asyncio.create_task, work),
    ],
)
def test_a_task_with_an_empty_context_has_steps_and_timers(start):
    async def work():
        return await asyncio.sleep(3600, await echo(1))

    @flow(durable=True)
    async def detach():
        return await start(work())

    with TestEngine([detach]) as engine:
        assert engine.execute(detach) == 1
        assert [step.input for step in engine.steps] == [1]


@pytest.mark.parametrize("limit", [asyncio.timeout, flows.timeout])
@simulated
async def test_a_retry_does_not_repeat_such_a_step_as_a_child(world, limit):
    charges = []

    @flow(idempotent=False)
    async def charge():
        charges.append("charged")
        await asyncio.sleep(9)

    @durable
    async def limited():
        child = flows.child(charge)
        await (limit(child, 1)() if limit is flows.timeout else within(limit, child))

    await world.start(flow(flows.retry(limited, 2), name="pay"), charge)
    with pytest.raises(OutcomeUnknown, match="charge"):
        await world.client.execute("pay")
    assert charges == ["charged"]
