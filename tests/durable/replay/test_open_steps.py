"""An open step may do I/O or wait, and the flows that it calls run once either way."""

import asyncio
import io
import threading

import pytest

from holon_actors import DurableEngine, flow, flows, testing
from holon_actors.flows.probe import active_probe
from holon_actors.jobs import JobCancelled

effects = []


@pytest.fixture(autouse=True)
def _without_effects():
    effects.clear()


@flow
async def mail(text: object = None) -> str:
    effects.append("mail")
    return "sent"


@flow
async def echo(value):
    return value


@flow
async def new_lock():
    return threading.Lock()


@flow
async def fail_with_lock():
    raise LookupError(threading.Lock())


@flow(durable=True)
async def approval() -> str:
    await mail()
    return await flows.wait_for_event("reply", str)


def opened(function, key="1"):
    return active_probe.get().open_step("tool", key, function, function)


def job_of(function):
    @flow(durable=True)
    async def job():
        result = await opened(function)
        await flows.sleep("1d")
        await mail()
        await flows.sleep("1d")
        return result

    return job


async def own_effect():
    effects.append("mail")
    return await echo("yes")


async def durable_flow():
    return await approval()


async def child():
    return await flows.child(approval_by_time)()


@flow(durable=True)
async def approval_by_time() -> str:
    await mail()
    await flows.sleep("1m")
    return "yes"


async def sleep():
    return await approval_by_time()


async def beside_a_step():
    _, reply = await asyncio.gather(mail(), flows.wait_for_event("reply", str))
    return reply


async def with_the_time():
    await mail(flows.now())
    return await flows.wait_for_event("reply", str)


async def with_cleanup():
    try:
        return await flows.wait_for_event("reply", str)
    finally:
        await mail()


async def with_a_time_limit():
    await flows.step(mail)
    try:
        async with asyncio.timeout(600):
            return await flows.wait_for_event("never")
    except TimeoutError:
        return "yes"


async def unstorable_values():
    await flows.record("note", lambda: effects.append("mail"))
    assert not (await echo(await new_lock())).locked()
    with pytest.raises(LookupError) as raised:
        await fail_with_lock()
    assert not raised.value.args[0].locked()
    return "yes"


async def compositions():
    await flows.retry(flows.timeout(echo | mail, 60))("hello")
    return (await flows.map(echo)(["yes", "no"]))[0]


FUNCTIONS = [
    own_effect,
    durable_flow,
    child,
    sleep,
    beside_a_step,
    with_the_time,
    with_cleanup,
    with_a_time_limit,
    unstorable_values,
    compositions,
]


@pytest.mark.parametrize("function", FUNCTIONS)
def test_each_effect_happens_once(function):
    job = job_of(function)
    with testing.TestEngine([job]) as engine:
        handle = engine.submit(job)
        engine.advance("1h")
        assert engine.describe(handle.id).info.status == "waiting"
        engine.send_event(handle.id, "reply", "yes")
        assert handle.result() == "yes"
    assert effects == ["mail", "mail"]


@pytest.mark.slow
@pytest.mark.parametrize("function", [own_effect, sleep, child, compositions])
def test_a_job_finishes_after_a_crash_at_any_point(function):
    job = job_of(function)
    results = []
    testing.crash_test(
        lambda engine: results.append(engine.execute(job)),
        lambda engine: results.pop() == "yes",
        faults=["crash"],
        flows=[job],
    )


async def pass_iterations(count):
    for _ in range(count):
        await asyncio.sleep(0)


def test_a_test_engine_notices_a_call_in_any_iteration_of_the_event_loop():
    @flow(durable=True)
    async def job(iterations: int):
        async def tool():
            await pass_iterations(iterations)
            return await echo("yes")

        return await opened(tool)

    with testing.TestEngine([job]) as engine:
        for iterations in range(40):
            assert engine.execute(job, iterations) == "yes"


@pytest.mark.slow
@pytest.mark.parametrize("between", range(12, 15))
@pytest.mark.parametrize("before", range(14, 17))
def test_a_test_engine_notices_a_call_that_follows_a_recorded_one(before, between):
    async def tool():
        await pass_iterations(before)
        await echo("recorded")
        await pass_iterations(between)
        return await echo("yes")

    @flow(durable=True)
    async def job():
        return await opened(tool)

    results = []
    testing.crash_test(
        lambda engine: results.append(engine.execute(job)),
        lambda engine: results.pop() == "yes",
        faults=["crash"],
        flows=[job],
    )


def test_calls_with_the_same_key_are_told_apart():
    @flow(durable=True)
    async def job():
        return [await opened(tool) for tool in (own_effect, sleep, own_effect, sleep, sleep)]

    with testing.TestEngine([job]) as engine:
        assert engine.execute(job) == ["yes"] * 5
    assert effects == ["mail"] * 5


def test_open_steps_run_side_by_side():
    @flow(durable=True)
    async def job():
        functions = [durable_flow, own_effect, sleep, compositions]
        return await asyncio.gather(*(opened(tool, tool.__name__) for tool in functions))

    with testing.TestEngine([job]) as engine:
        handle = engine.submit(job)
        engine.send_event(handle.id, "reply", "yes")
        assert handle.result() == ["yes"] * 4
    assert effects == ["mail"] * 4


@pytest.mark.slow
@pytest.mark.parametrize("ending", ["drain", "interrupt", "cancel"])
async def test_an_open_step_in_flight_needs_one_slot_and_repeats_no_flow(tmp_path, ending):
    has_started = asyncio.Event()
    may_continue = asyncio.Event()

    async def tool():
        await mail()
        has_started.set()
        await may_continue.wait()
        return await mail("again")

    @flow(durable=True)
    async def job():
        return await opened(tool)

    store = str(tmp_path / "jobs.db")
    async with DurableEngine(store, [job], max_concurrency=1) as engine:
        handle = await engine.submit(job)
        await has_started.wait()
        if ending == "cancel":
            await handle.cancel()
            with pytest.raises(JobCancelled):
                await handle
            return
        if ending == "drain":
            asyncio.get_running_loop().call_soon(may_continue.set)
        await engine.shutdown(timeout=60 if ending == "drain" else 0)
    assert len(effects) == (2 if ending == "drain" else 1)
    may_continue.set()
    async with DurableEngine(store, [job]) as engine:
        assert await engine.job(handle.id) == "sent"
    assert effects == ["mail", "mail"]


@flow
async def download():
    return io.StringIO("first\nsecond\n")


@flow
def count_lines(file) -> int:
    return len(list(file))


@pytest.mark.parametrize("wrap", [lambda stages: stages, flows.retry])
def test_a_stage_may_take_an_input_that_cannot_be_stored(wrap):
    async def tool():
        return await wrap(download | count_lines)()

    job = job_of(tool)
    with testing.TestEngine([job]) as engine:
        assert engine.execute(job) == 2
