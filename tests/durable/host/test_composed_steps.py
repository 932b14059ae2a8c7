"""A sync step with several stages or attempts, when its job is cancelled."""

import asyncio
import time
from pathlib import Path

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, JobCancelled
from tests.support.waiting import until

IN_PROCESS = pytest.param("process", marks=pytest.mark.system)


def note(directory, event):
    with (Path(directory) / "events").open("a") as file:
        file.write(f"{event}\n")


def events(directory):
    path = Path(directory) / "events"
    return path.read_text().split() if path.exists() else []


def check(directory: str) -> str:
    note(directory, "start")
    while "go" not in events(directory):
        time.sleep(0.005)
    note(directory, "return")
    return directory


def fail(directory: str) -> str:
    check(directory)
    raise ConnectionError


def pay(directory: str) -> str:
    note(directory, "pay")
    return directory


async def pay_async(directory: str) -> str:
    return pay(directory)


@flow
def undo(directory: str) -> None:
    note(directory, "undo")


def check_and_pay(directory: str) -> str:
    return (flow(check) | pay)(directory)


def twice(directory: str) -> list[str]:
    return [directory, directory]


def isolated(target, isolation):
    return flow(target, isolation=isolation)


STEPS = {
    "memoize": lambda where: isolated(flow(check) | pay, where).memoize(),
    "stages": lambda where: (isolated(check, where) | pay).memoize(),
    "throttle": lambda where: flows.throttle(isolated(flow(check) | pay, where), 0.001),
    "retry": lambda where: isolated(flow(fail).retry(2, delay=0), where).memoize(),
    "fallback": lambda where: isolated(flows.fallback(fail, pay), where).memoize(),
    "branch": lambda where: flows.parallel(
        one=isolated(flow(check) | pay, where), two=len
    ).memoize(),
    "map": lambda where: (flow(twice) | isolated(check, where).map(1)).memoize(),
    "direct call": lambda where: isolated(check_and_pay, where),
    "batch": lambda _: flows.batch(flows.map(flow(check) | pay), 1, 0.001),
    "debounce": lambda _: flows.debounce(flow(check) | pay, 0.001),
    "on the loop for a thread": lambda where: isolated(
        (isolated(isolated(check, where) | pay_async, "loop") | str).memoize(), "thread"
    ),
    "async in a thread": lambda where: isolated(
        (isolated(check, where) | pay_async).memoize(), "thread"
    ),
}


def job_of(step, cancelled):
    @flow(durable=True)
    async def order(directory: str) -> str:
        try:
            return await flows.step(step, directory)
        except asyncio.CancelledError:
            cancelled.append(True)
            await flows.step(undo, directory)
            raise

    return order


async def cancel_in_first_stage(engine, order, directory, cancelled):
    job = await engine.submit(order, str(directory))
    await until(lambda: "start" in events(directory))
    cancelling = job.cancel()
    await until(lambda: cancelled)
    note(directory, "go")
    await cancelling
    with pytest.raises(JobCancelled):
        await job


@pytest.mark.matrix
@pytest.mark.parametrize("isolation", ["thread", IN_PROCESS])
@pytest.mark.parametrize("kind", STEPS)
async def test_the_running_function_returns_and_no_other_starts(kind, isolation, tmp_path, caplog):
    order = job_of(STEPS[kind](isolation), cancelled := [])
    async with DurableEngine(":memory:", [order]) as engine:
        await cancel_in_first_stage(engine, order, tmp_path, cancelled)
    assert events(tmp_path) == ["start", "go", "return", "undo"]
    assert not [record for record in caplog.records if record.levelname == "ERROR"]


@pytest.mark.parametrize("isolation", ["thread", IN_PROCESS])
async def test_the_next_job_runs_all_stages_of_the_step(isolation, tmp_path):
    order = job_of(STEPS["memoize"](isolation), cancelled := [])
    async with DurableEngine(":memory:", [order]) as engine:
        await cancel_in_first_stage(engine, order, tmp_path, cancelled)
        await engine.execute(order, str(tmp_path))
    assert events(tmp_path)[4:] == ["start", "return", "pay"]


@pytest.mark.parametrize("isolation", ["thread", IN_PROCESS])
async def test_the_stages_within_a_shield_all_run(isolation, tmp_path):
    shielded = flows.shield(isolated(flow(check) | pay, isolation))
    order = job_of(isolated(shielded.memoize(), "thread"), cancelled := [])
    async with DurableEngine(":memory:", [order]) as engine:
        await cancel_in_first_stage(engine, order, tmp_path, cancelled)
    assert events(tmp_path) == ["start", "go", "return", "pay", "undo"]


@pytest.mark.parametrize("isolation", ["thread", IN_PROCESS])
async def test_a_stopped_branch_lets_the_function_of_its_sibling_return(isolation, tmp_path):
    def outlast(directory):
        note(directory, "second")
        for _ in range(10):  # the first branch stops meanwhile
            while "return" not in events(directory):
                time.sleep(0.005)
            time.sleep(0.005)
        note(directory, "outlasted")

    def check_later(directory):
        while "second" not in events(directory):
            time.sleep(0.005)
        return check(directory)

    first, second = isolated(flow(check_later) | pay, isolation), isolated(outlast, isolation)
    order = job_of(flows.parallel(one=first, two=second).memoize(), cancelled := [])
    async with DurableEngine(":memory:", [order]) as engine:
        await cancel_in_first_stage(engine, order, tmp_path, cancelled)
    assert events(tmp_path) == ["second", "start", "go", "return", "outlasted", "undo"]


@pytest.mark.parametrize("isolation", ["thread", IN_PROCESS])
async def test_cleanup_that_a_function_has_begun_runs_all_its_stages(isolation, tmp_path):
    def rolls_back(directory: str) -> str:
        try:
            raise ConnectionError
        except ConnectionError:
            return check_and_pay(directory)

    order = job_of(isolated(rolls_back, isolation), cancelled := [])
    async with DurableEngine(":memory:", [order]) as engine:
        await cancel_in_first_stage(engine, order, tmp_path, cancelled)
    assert events(tmp_path) == ["start", "go", "return", "pay", "undo"]


def after_miss(directory: str) -> str:
    try:
        return {}[directory]
    except KeyError:
        return check_and_pay(directory)


@pytest.mark.parametrize("step", [flows.fallback(int, check_and_pay).memoize(), after_miss])
async def test_a_fallback_and_a_failed_lookup_are_no_cleanup(step, tmp_path):
    order = job_of(step, cancelled := [])
    async with DurableEngine(":memory:", [order]) as engine:
        await cancel_in_first_stage(engine, order, tmp_path, cancelled)
    assert events(tmp_path) == ["start", "go", "return", "undo"]


async def test_a_step_that_must_not_repeat_finishes_when_its_sibling_fails(tmp_path):
    has_failed, cancelled = [], []
    charge = job_of(flow(check_and_pay, idempotent=False), cancelled)

    async def fails_once(directory: str) -> None:
        await until(lambda: events(directory))
        if not has_failed:
            has_failed.append(True)
            raise ConnectionError

    order = flow(flows.parallel(one=charge, two=fails_once), name="both")
    async with DurableEngine(":memory:", [order]) as engine:
        job = await engine.submit(order, str(tmp_path))
        await until(lambda: cancelled)
        note(tmp_path, "go")
        with pytest.raises(ConnectionError):
            await job
    assert events(tmp_path) == ["start", "go", "return", "pay", "undo"]


async def test_a_cancelled_job_does_not_wait_for_a_batch_that_lacks_its_input():
    sent = flows.batch(lambda numbers: numbers, 3, "1h")
    waiting = flow(flows.tap(lambda _: None) | sent, name="waiting")
    async with DurableEngine(":memory:", [waiting]) as engine:
        first, second = [await engine.submit(waiting, number) for number in range(2)]
        states = sent.body._states._states
        await until(lambda: any(len(each.open.inputs) == 2 for each in states.values()))
        for job in (first, second):
            await job.cancel()
            with pytest.raises(JobCancelled):
                await job


async def test_a_cancelled_job_does_not_wait_for_a_thread_that_has_lost_a_race(tmp_path):
    async def wins(directory):
        await until(lambda: events(directory))
        return directory

    async def waits(directory):
        note(directory, "wait")
        await asyncio.Event().wait()

    order = job_of((flows.race([isolated(check, "thread"), wins]) | waits).memoize(), [])
    async with DurableEngine(":memory:", [order]) as engine:
        job = await engine.submit(order, str(tmp_path))
        try:
            await until(lambda: "wait" in events(tmp_path))
            await job.cancel()
            await until(lambda: "undo" in events(tmp_path))
        finally:
            note(tmp_path, "go")
