"""Steps, their replay after a crash, and what may not be done outside of them."""

import asyncio
import gc
import socket
import weakref
from dataclasses import dataclass

import pytest

from holon_actors import ConfigError, OutcomeUnknown, context, current_context, flow, flows
from holon_actors.durable import DurableEngine, JobPaused
from holon_actors.flows import FlowTimeout, failure_path
from tests.durable.kit import LEASE_S, durable, simulated
from tests.support.waiting import until


@dataclass
class Receipt:
    cents: int
    tags: tuple[str, ...] = ()


class Declined(Exception):
    def __init__(self, code, *, retry):
        super().__init__(f"declined with {code}")
        self.code, self.retry = code, retry


@simulated
async def test_after_a_crash_only_the_step_in_flight_runs_again(world):
    first, second = world.step("first", lambda n: n + 1), world.step("second", seconds=5)
    pipe = flow(first | second | world.step("third", str), name="job")
    node = await world.start(pipe)
    job = await world.client.submit(pipe, 1)
    await world.until_ran("second")
    crashed_at = world.sim.time()
    await world.replace(node, pipe)
    await world.until_ran("second", 2)
    assert world.sim.time() - crashed_at <= LEASE_S + 2
    assert await job == "2"
    assert world.ran == [("first", 1), ("second", 2), ("second", 2), ("third", 2)]
    assert world.keys[1] == world.keys[2]
    assert len(set(world.keys)) == 3
    assert [step.attempts for step in (await world.client.describe(job.id)).steps] == [1, 2, 1]


@simulated
async def test_results_of_concurrent_steps_are_replayed_in_their_original_order(world):
    steps = [world.step(f"step-{n}", seconds=n) for n in (3, 1, 2)]
    last = world.step("last", seconds=5)

    @durable
    async def job():
        order, limit = [], asyncio.Semaphore(2)

        async def run(step):
            async with limit:
                await step()
            order.append(step.meta.name)

        async with asyncio.TaskGroup() as group:
            for step in steps:
                group.create_task(run(step))
        return await last(order)

    node = await world.start(job)
    submitted = await world.client.submit(job)
    await world.until_ran("last")
    await world.replace(node, job)
    assert await submitted == world.ran[3][1]
    assert world.runs == {"step-1": 1, "step-2": 1, "step-3": 1, "last": 2}


@simulated
async def test_equal_calls_are_separate_steps_with_keys_of_their_own(world):
    count = world.step("count", lambda _: len(world.ran))

    @durable
    async def job():
        return [await count("same") for _ in range(3)]

    await world.start(job, retention=1)
    assert await world.client.execute(job, id="reused") == [1, 2, 3]
    await asyncio.sleep(5)
    assert await world.client.execute(job, id="reused") == [4, 5, 6]
    assert len(set(world.keys)) == 6


@simulated
async def test_a_retry_keeps_its_key_and_its_count_across_a_crash(world):
    flaky = world.step("flaky", failures=9)
    job = flow(flows.retry(flaky, 3, delay=20, backoff="constant", jitter=False), name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job, 1)
    await world.until_ran("flaky", 2)
    await world.until(submitted, "waiting")
    await world.replace(node, job)
    with pytest.raises(ValueError, match="flaky failed") as raised:
        await submitted
    assert failure_path(raised.value) == "job/flaky"
    assert world.runs["flaky"] == 4
    assert len(set(world.keys)) == 1
    (step,) = (await world.client.describe(submitted.id)).steps
    assert (step.attempts, step.status, step.error) == (4, "failed", "ValueError: flaky failed")


@pytest.mark.parametrize(
    "wrap",
    [
        lambda step: step,
        flows.retry,
        lambda step: flows.fallback(step, str),
        lambda step: flows.memoize(step),
        lambda step: flows.rate_limit(step, "5/s"),
    ],
)
@simulated
async def test_a_step_that_may_not_repeat_has_an_unknown_outcome_after_a_crash(world, wrap):
    job = flow(wrap(world.step("charge", seconds=5, idempotent=False)), name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job, 1)
    await world.until_ran("charge")
    await world.replace(node, job)
    with pytest.raises(OutcomeUnknown):
        await submitted
    with pytest.raises(ConfigError, match="force"):
        await world.client.resume(submitted.id)
    assert world.runs["charge"] == 1
    await world.client.resume(submitted.id, force=True)
    assert await submitted == 1
    assert world.keys[0] == world.keys[1]


@simulated
async def test_a_timeout_after_the_start_of_such_a_step_is_an_unknown_outcome(world):
    charge = world.step("charge", seconds=5, idempotent=False, max_concurrency=1)
    job = flow(flows.retry(flows.timeout(charge, 2), 0), name="job")
    slow = flow(flows.timeout(charge, 1), name="slow")
    await world.start(job, slow)
    started = await world.client.submit(job, 1)
    await world.until_ran("charge")
    with pytest.raises(FlowTimeout):
        await world.client.execute(slow, 2)  # it has only waited for the limit
    with pytest.raises(OutcomeUnknown):
        await started
    assert world.ran == [("charge", 1)]


@simulated
async def test_steps_that_wait_for_a_rate_limit_have_not_started(world):
    charge = flows.rate_limit(world.step("charge", idempotent=False), "1/5s")
    job = flow(charge, name="job")
    node = await world.start(job)
    jobs = [await world.client.submit(job, n) for n in range(4)]
    await jobs[0]
    await world.replace(node, job)
    assert [await each for each in jobs] == [0, 1, 2, 3]


@pytest.mark.slow
@simulated
async def test_a_global_limit_holds_across_engines_and_outlives_a_crash(world):
    running, most = set(), []

    @flow(global_concurrency=2)
    async def limited(n: int) -> int:
        running.add(n)
        most.append(len(running))
        await asyncio.sleep(1)
        running.discard(n)
        return n

    nodes = [await world.start(limited, max_concurrency=3) for _ in range(3)]
    jobs = [await world.client.submit(limited, n) for n in range(12)]
    await jobs[3]
    for node in nodes:
        world.sim.crash(node)
    running.clear()
    await world.start(limited)
    assert [await each for each in jobs] == list(range(12))
    assert max(most) == 2


@simulated
async def test_a_frozen_engine_records_nothing_and_starts_no_further_step(world):
    pipe = flow(world.step("first", seconds=1) | world.step("second"), name="job")
    frozen = await world.start(pipe)
    job = await world.client.submit(pipe, 1)
    await world.until_ran("first")
    world.sim.pause(frozen)
    await world.start(pipe)
    assert await job == 1
    world.sim.resume(frozen)
    await asyncio.sleep(5)
    assert world.runs == {"first": 2, "second": 1}


@simulated
async def test_values_and_errors_keep_their_classes_and_the_first_run_gets_copies(world):
    original = Receipt(5, ("a",))

    @flow
    async def charge(cents: int) -> Receipt:
        if cents < 0:
            raise Declined(51, retry=False)
        return original

    @durable
    async def job() -> tuple[Receipt, bool, int]:
        receipt = await charge(5)
        try:
            await charge(-1)
        except Declined as error:
            return receipt, receipt is original, error.code

    await world.start(job)
    assert await world.client.execute(job) == (original, False, 51)


@simulated
async def test_a_job_has_the_context_and_the_caller_of_its_submitter(world):
    @flow
    async def who():
        call = flows.current_call()
        return [call.job_id, call.caller, current_context()["tenant"]]

    await world.start(who)
    with flows.as_caller("ada"), context(tenant=7).active():
        assert await world.client.execute(who, id="x") == ["x", "ada", 7]


async def _starts_a_process():
    await asyncio.create_subprocess_exec("true")


async def _uses_a_thread():
    await asyncio.to_thread(print)


async def _connects():
    with socket.socket() as unbound:
        await asyncio.get_running_loop().sock_connect(unbound, ("127.0.0.1", 1))


async def _waits_for_ever():
    await asyncio.Event().wait()


@pytest.mark.parametrize(
    "forgotten", [_starts_a_process, _uses_a_thread, _connects, _waits_for_ever]
)
async def test_a_wait_that_is_no_step_pauses_the_job_and_names_the_line(forgotten):
    @durable
    async def job():
        try:
            await asyncio.gather(forgotten())
        except Exception:  # noqa: BLE001
            return "swallowed"

    async with DurableEngine(":memory:", [job]) as engine:
        with pytest.raises(
            JobPaused, match=rf"test_steps.py:\d+ in {forgotten.__name__}"
        ) as raised:
            await engine.execute(job)
    assert raised.value.reason == "not-a-step"


async def test_misplaced_calls_raise_config_errors_in_the_flow():
    @flow
    def impure(): ...

    @flow(pure=True)
    def double(n):
        return 2 * n

    @flow
    async def sleeps():
        await flows.sleep(1)

    @durable
    async def job():
        errors = []
        for attempt in (impure, sleeps, lambda: flows.step(lambda: 1)):
            try:
                await attempt()
            except ConfigError as error:
                errors.append(str(error))
        return errors, double(2), await flows.step(impure), await flows.step(divmod, 7, 2)

    async with DurableEngine(":memory:", [job]) as engine:
        errors, *results = await engine.execute(job)
    assert results == [4, None, (3, 1)]
    assert ["flows.step(impure" in errors[0], "inside a step" in errors[1]] == [True, True]
    assert "lambda" in errors[2]


@pytest.mark.parametrize(
    ("result", "reason"), [(object, "codec"), (lambda: bytes(17 << 20), "too-large")]
)
@simulated
async def test_a_result_that_cannot_be_stored_pauses_the_job_until_it_is_resumed(
    world, result, reason
):
    job = flow(world.step("make", lambda _: result()) | str, name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job)
    with pytest.raises(JobPaused) as raised:
        await submitted
    assert (raised.value.reason, raised.value.step) == (reason, "make")
    await world.replace(node, flow(world.step("make", lambda _: 5) | str, name="job"))
    assert await (await world.client.resume(submitted.id)) == "5"


class Abort(BaseException):
    pass


@pytest.mark.parametrize("waits", [False, True])
@simulated
async def test_a_step_that_raises_a_base_exception_fails_once(world, waits):
    @flow
    async def work():
        world.ran.append(("work", None))
        if waits:
            await asyncio.sleep(1)
        raise Abort("enough")

    await world.start(work)
    with pytest.raises(Exception, match="enough"):
        await world.client.execute(work)
    assert world.runs == {"work": 1}


@pytest.mark.slow
@simulated
async def test_crashes_with_another_cause_do_not_use_up_the_attempts_of_a_step(world):
    work = world.step("work", seconds=5)
    node = await world.start(work, lease=1)
    job = await world.client.submit(work, 1)
    for attempt in range(1, 5):
        await world.until_ran("work", attempt)
        node = await world.replace(node, work, lease=1)
    for _ in range(5):
        await asyncio.sleep(1.5)
        node = await world.replace(node, work, lease=1)
    assert await job == 1


@pytest.mark.slow
@simulated
async def test_a_step_that_is_in_flight_during_five_crashes_is_poison_and_others_are_not(world):
    @flow
    async def work(is_deadly: bool):
        await asyncio.sleep(1)
        if is_deadly:
            crashes.set()
        await asyncio.sleep(1)
        return "done"

    crashes = asyncio.Event()
    node = await world.start(work)
    deadly, harmless = [await world.client.submit(work, each) for each in (True, False)]
    for _ in range(5):
        await crashes.wait()
        crashes.clear()
        node = await world.replace(node, work)
    with pytest.raises(JobPaused) as raised:
        await deadly
    assert raised.value.reason == "poison"
    assert await harmless == "done"


@pytest.mark.slow
@simulated
async def test_a_loop_keeps_no_records_of_finished_iterations_and_continues_after_a_crash(world):
    add = world.step("add", lambda n: n + 1, seconds=0.1)
    job = flow(flows.loop(flows.repeat(add, 2) | flows.sleep(0.1), lambda n: n < 60), name="job")
    node = await world.start(job)
    submitted = await world.client.submit(job, 0)
    await world.until_ran("add", 41)
    assert len(world.sim.store().table.rows) < 15
    await world.replace(node, job)
    assert await submitted == 60
    assert [value for _, value in world.ran] == [*range(41), *range(40, 60)]
    assert len(set(world.keys)) == 60


async def test_the_traceback_of_a_failed_job_has_only_the_frames_of_the_application():
    @flow
    async def charge():
        raise Declined(51, retry=False)

    @durable
    async def job():
        await flows.retry(charge, 0)()

    async with DurableEngine(":memory:", [job]) as engine:
        with pytest.raises(Declined):
            await engine.execute(job, id="x")
        text = (await engine.describe("x")).traceback
    assert [line.split()[-1] for line in text.splitlines() if "File " in line] == ["job", "charge"]


async def test_a_finished_job_is_freed_without_the_garbage_collector():
    @flow
    async def load(size: int) -> int:
        return size

    @durable
    async def job(size: int) -> int:
        return await load(size)

    gc.disable()
    try:
        async with DurableEngine(":memory:", [job]) as engine:
            submitted = await engine.submit(job, 1)
            run = weakref.ref(engine._runner.runs[submitted.id])
            program = weakref.ref(run()._program)
            await submitted
            await until(lambda: run() is None and program() is None)
    finally:
        gc.enable()
