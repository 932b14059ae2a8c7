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
    "direct call": lambda where: isolated(check_and_pay, where),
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
    await until(lambda: events(directory))
    cancelling = job.cancel()
    await until(lambda: cancelled)
    note(directory, "go")
    await cancelling
    with pytest.raises(JobCancelled):
        await job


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
