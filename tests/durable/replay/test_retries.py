"""`RetryAfter`, `retry_on` functions and the numbers of attempts in jobs, and after `resume`."""

from __future__ import annotations

import asyncio
import time
from datetime import UTC, datetime

import pytest

from holon_actors import ConfigError, current_call, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.durable.admin import check_jobs
from holon_actors.durable.client import StoreConnection, read_records
from holon_actors.flows import RetryAfter
from tests.durable.bank import Account
from tests.durable.kit import durable, simulated


class Script:
    """A step that raises what `error` returns for the number of its start, if anything."""

    def __init__(self, error, name="call", seconds=0.0):
        self.attempts = []
        self.times = []

        async def run(value=None):
            self.attempts.append(current_call().attempt)
            self.times.append(time.time())
            await asyncio.sleep(seconds)
            if raised := error(len(self.attempts)):
                raise raised
            return value

        self.step = flow(run, name=name)

    @property
    def waits(self):
        return [round(at - self.times[n]) for n, at in enumerate(self.times[1:])]

    @property
    def is_counted(self):
        return self.attempts == [*range(1, len(self.attempts) + 1)]


def failing(times=10_000, **options):
    return Script(lambda start: start <= times and ValueError("down"), **options)


def steady(part, times, delay=1, **options):
    return flows.retry(part, times, delay=delay, backoff="constant", jitter=False, **options)


async def started(world, composition):
    job = flow(composition, name="job")
    await world.start(job)
    return await world.client.submit(job, 1)


async def fails(job, error=ValueError):
    with pytest.raises(error):
        await job


# --- RetryAfter ---


@pytest.mark.parametrize("as_time", [False, True])
@simulated
async def test_the_wait_of_a_retry_after_is_stored_and_a_crash_does_not_move_it(world, as_time):
    def error(start):
        at = datetime.fromtimestamp(time.time() + 600, UTC)
        return start == 1 and RetryAfter(at if as_time else "10min")

    script = Script(error)
    job = flow(flows.retry(script.step, 1, max_delay=1, retry_on=KeyError), name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job, 1)
    await asyncio.sleep(200)
    details = await world.client.describe(submitted.id)
    assert details.info.status == "waiting"
    assert details.steps[0].due_at == pytest.approx(script.times[0] + 600, abs=1)
    await world.replace(node, job)
    assert await submitted == 1
    assert (script.waits, script.attempts) == ([600], [1, 2])


@pytest.mark.slow
@simulated
async def test_a_long_retry_of_retry_afters_keeps_few_records_and_each_wait(world):
    script = Script(lambda start: start <= 20 and RetryAfter(60 + start))
    job = await started(world, flows.retry(script.step, 20))
    assert await job == 1
    assert script.waits == [*range(61, 81)]
    assert script.is_counted
    assert len(await read_records(StoreConnection(world.sim.store()), job.id)) <= 9


@pytest.mark.slow
@pytest.mark.parametrize("between", [lambda part: part, flows.child])
@simulated
async def test_only_the_innermost_retry_waits_for_a_retry_after(world, between):
    script = Script(lambda _: RetryAfter(100))
    inner = between(flow(steady(script.step, 1), name="inner"))
    await fails(await started(world, steady(inner, 1, delay=5)), RetryAfter)
    assert script.waits == [100, 5, 100]


@simulated
async def test_a_job_that_waits_until_the_last_datetime_can_be_cancelled(world):
    script = Script(lambda _: RetryAfter(datetime.max.replace(tzinfo=UTC)))
    job = await started(world, flows.retry(script.step))
    await world.until(job, "waiting")
    assert (await world.client.cancel(job.id)).status == "cancelled"


@simulated
async def test_an_entity_retries_a_stored_message_after_the_time_that_it_asks_for(world):
    times = []

    class Hook(Account):
        def receive(self, message, sender):
            times.append(time.time())
            if len(times) == 1:
                raise RetryAfter(500)

    engine = world.engines[await world.start(entities=[Hook])]
    await engine.ref(Hook, "a").send("ping")
    await asyncio.sleep(510)
    assert [round(at - times[0]) for at in times] == [0, 500]


# --- retry_on ---


class StatusError(Exception):
    def __init__(self, status):
        super().__init__(status)
        self.status = status
        self.response = object()


@simulated
async def test_a_function_gets_the_stored_copy_in_the_first_run_and_in_a_replay(world):
    seen = set()

    def is_passing(error):
        seen.add(hasattr(error, "response"))
        return error.status >= 500

    script = Script(lambda start: StatusError(503 if start < 3 else 400))
    job = await started(world, steady(script.step, 9, delay=60, retry_on=is_passing))
    await fails(job, StatusError)
    assert (script.attempts, seen) == ([1, 2, 3], {False})


@simulated
async def test_a_function_that_needs_a_lost_attribute_fails_the_job_with_a_note(world):
    script = Script(lambda _: StatusError(503))
    job = await started(world, steady(script.step, 9, retry_on=lambda error: error.response))
    await fails(job, StatusError)
    assert "retry_on raised AttributeError" in (await world.client.describe(job.id)).traceback


# --- attempts ---


@simulated
async def test_attempts_are_counted_through_retries_crashes_and_resumes(world):
    script = failing(4, seconds=1)
    job = flow(steady(script.step, 1), name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job, 1)
    await asyncio.sleep(2.8)
    await world.replace(node, job)
    await fails(submitted)
    assert script.attempts == [1, 2, 3]
    assert await (await world.client.resume(submitted.id)) == 1
    assert script.attempts == [1, 2, 3, 4, 5]


@pytest.mark.slow
@pytest.mark.parametrize("delay", [1, 60])
@simulated
async def test_each_step_of_a_long_retry_counts_its_own_starts(world, delay):
    first, second = failing(6, name="first"), failing(5, name="second")
    attempt = first.step | flows.sleep(delay) | second.step
    assert await (await started(world, steady(attempt, 20, delay))) == 1
    assert (first.attempts, second.attempts) == ([*range(1, 13)], [*range(1, 7)])


@pytest.mark.slow
@simulated
async def test_nested_retries_count_on(world):
    first, second = failing(5, name="first"), failing(20, name="second")
    inner = first.step | steady(second.step, 6, 60)
    assert await (await started(world, steady(inner, 20, 60))) == 1
    assert (first.attempts, second.attempts) == ([*range(1, 9)], [*range(1, 22)])


@simulated
async def test_the_finished_iterations_of_a_loop_in_a_retry_get_higher_numbers(world):
    looped, last = failing(0, name="looped"), failing(7, name="last")
    job = await started(world, steady(flows.repeat(looped.step, 2) | last.step, 9, 60))
    assert await job == 1
    assert looped.attempts == sorted([*range(1, 9)] * 2)


@simulated
async def test_a_durable_function_gets_the_attempt_of_its_retry_also_in_a_replay(world):
    note = world.step("note")

    @flow(durable=True)
    async def poll(_):
        if await note(current_call().attempt) < 7:
            raise RetryAfter(60)

    await (await started(world, flows.retry(poll, 9)))
    assert [value for _, value in world.ran] == [*range(1, 8)]


@flow
def third_time(_: int) -> int:
    if current_call().attempt < 3:
        raise RetryAfter(0)
    return current_call().attempt


@pytest.mark.parametrize(
    "isolation", ["inline", "thread", pytest.param("process", marks=pytest.mark.system)]
)
async def test_attempts_are_counted_with_each_isolation(isolation):
    job = flow(flow(third_time, isolation=isolation).retry(1, retry_on=KeyError), name="job")
    async with DurableEngine(":memory:", flows=[job]) as engine:
        await fails(await engine.submit(job, 1, id="a"), RetryAfter)
        assert await (await engine.resume("a")) == 3


# --- resume ---


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("retries", [0, 1, 3, 4, 7])
@pytest.mark.parametrize("delay", [1, 60])
@simulated
async def test_each_resume_gives_an_exhausted_retry_all_its_attempts(world, retries, delay):
    script = failing()
    job = await started(world, steady(script.step, retries, delay))
    for runs in range(1, 5):
        await fails(job)
        assert len(script.attempts) == runs * (retries + 1)
        await world.client.resume(job.id)
    assert script.is_counted


@simulated
async def test_the_backoff_starts_from_its_first_delay_after_a_resume(world):
    script = failing()
    job = await started(world, flows.retry(script.step, 3, delay=10, jitter=False))
    await fails(job)
    await fails(await world.client.resume(job.id))
    assert script.waits[:3] == script.waits[4:] == [10, 20, 40]


@pytest.mark.parametrize(
    ("around", "attempts"),
    [
        (lambda step: steady(steady(step, 2), 1), 6),
        (lambda step: steady(flows.timeout(step, 0.5), 2), 3),
        (lambda step: steady(flows.child(step), 2), 3),
        (lambda step: flows.child(flow(steady(step, 2), name="child")), 3),
        (lambda step: flows.repeat(steady(step, 2), 2), 3),
    ],
)
@simulated
async def test_resume_renews_retries_within_and_around_other_combinators(world, around, attempts):
    script = failing(seconds=1)
    job = await started(world, around(script.step))
    await fails(job, (ValueError, TimeoutError))
    await fails(await world.client.resume(job.id), (ValueError, TimeoutError))
    assert len(script.attempts) == 2 * attempts


@simulated
async def test_resume_renews_the_retries_of_all_branches_but_none_that_was_handled(world):
    handled, left, right = (failing(5, name=name) for name in ("handled", "left", "right"))

    @durable
    async def job(_):
        await flows.result(steady(handled.step, 2))(1)
        both = (steady(each.step, 2)(1) for each in (left, right))
        for outcome in await asyncio.gather(*both, return_exceptions=True):
            if isinstance(outcome, Exception):
                raise outcome

    submitted = await started(world, job)
    await fails(submitted)
    await (await world.client.resume(submitted.id))
    assert [len(each.attempts) for each in (handled, left, right)] == [3, 6, 6]


@simulated
async def test_resume_leaves_a_retry_that_is_not_exhausted_the_rest_of_its_attempts(world):
    script = Script(lambda start: KeyError() if start == 2 else ValueError())
    job = await started(world, steady(script.step, 3, retry_on=ValueError))
    await fails(job, KeyError)
    await fails(await world.client.resume(job.id))
    assert len(script.attempts) == 5


def polling(world):
    look = world.step("look")

    @flow(durable=True)
    async def poll(_):
        await look(1)
        raise RetryAfter(60)

    return poll


@pytest.mark.slow
@pytest.mark.parametrize(("inner", "outer"), [(2, 0), (6, 0), (1, 1)])
@simulated
async def test_resume_renews_a_retry_whose_durable_function_raises_the_error(world, inner, outer):
    job = await started(world, steady(steady(polling(world), inner), outer))
    for runs in range(1, 4):
        await fails(job, RetryAfter)
        assert world.runs == {"look": runs * (inner + 1) * (outer + 1)}
        await world.client.resume(job.id)


@simulated
async def test_such_a_retry_needs_force_after_a_compensation(world):
    poll, undo = steady(polling(world), 1), world.step("undo")

    @durable
    async def job(_):
        try:
            await poll(1)
        except RetryAfter:
            await undo(1)
            raise

    submitted = await started(world, job)
    await fails(submitted, RetryAfter)
    with pytest.raises(ConfigError, match="'undo' ran after the failure"):
        await world.client.resume(submitted.id)
    await fails(await world.client.resume(submitted.id, force=True), RetryAfter)
    assert world.runs["look"] == 4


@simulated
async def test_the_check_of_jobs_accepts_a_retry_beyond_its_first_attempts(world):
    job = flow(steady(failing().step, 2, 60), name="job")
    await world.start(job)
    await fails(await world.client.submit(job, 1, id="a"))
    await world.client.resume("a")
    await asyncio.sleep(90)
    report = await check_jobs(world.sim.store(), [job])
    assert (report.checked, report.problems) == (1, [])
