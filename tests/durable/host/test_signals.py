"""Steps whose processes get the signal that shuts down their engine."""

import os
import signal
import time
from pathlib import Path
from subprocess import CalledProcessError

import pytest

from holon_actors import FlowExited, WorkerCrashed, flow
from holon_actors.durable import DurableEngine, JobPaused, OutcomeUnknown
from holon_actors.runtime.errors import WorkerStartError
from tests.durable.kit import simulated
from tests.support.waiting import until

TERMINATED = WorkerCrashed("step", 1, -signal.SIGTERM)


def ctrl_c():
    error = FlowExited("step", KeyboardInterrupt())
    error.__cause__ = KeyboardInterrupt()
    return error


def raising(world, error, times=1, **options):
    def result(value):
        if world.runs["step"] <= times:
            raise error
        return value

    return world.step("step", result, seconds=1, **options)


@pytest.mark.parametrize(
    "error",
    [TERMINATED, ctrl_c(), WorkerStartError("exited"), CalledProcessError(-signal.SIGTERM, "ls")],
    ids=lambda error: type(error).__name__,
)
@simulated
async def test_a_step_that_a_signal_ends_during_a_shutdown_runs_again_elsewhere(world, error):
    step = raising(world, error)
    node = await world.start(step)
    job = await world.client.submit(step, 7)
    await world.until_ran("step")
    await world.stop(node)
    assert await world.steps(job) == [("step", "interrupted")]
    await world.start(step)
    assert (await job, world.runs["step"], len(set(world.keys))) == (7, 2, 1)


@pytest.mark.parametrize(
    ("error", "options", "raised", "runs"),
    [
        (TERMINATED, {}, JobPaused, 5),
        (CalledProcessError(-signal.SIGINT, "sort"), {}, JobPaused, 5),
        (TERMINATED, {"idempotent": False}, OutcomeUnknown, 1),
        (WorkerCrashed("step", 1, -signal.SIGKILL), {}, WorkerCrashed, 1),
        (CalledProcessError(-signal.SIGTERM, "sort"), {}, CalledProcessError, 1),
    ],
)
@simulated
async def test_a_step_that_signals_end_without_a_shutdown_does_not_run_for_ever(
    world, error, options, raised, runs
):
    step = raising(world, error, times=9, **options)
    await world.start(step)
    with pytest.raises(raised):
        await world.client.execute(step, 7)
    assert world.runs["step"] == runs


@flow(isolation="process")
def waits_once(directory: str) -> str:
    if any(Path(directory).iterdir()):
        return "second"
    signal.signal(signal.SIGTERM, signal.SIG_DFL)  # as in a process that is still starting
    Path(directory, str(os.getpid())).touch()
    time.sleep(3600)
    return "first"


@pytest.mark.system
async def test_a_worker_process_that_dies_of_sigterm_before_a_shutdown_fails_no_job(tmp_path):
    async with DurableEngine(":memory:", [waits_once]) as engine:
        job = await engine.submit(waits_once, str(tmp_path))
        await until(lambda: any(tmp_path.iterdir()))
        os.kill(int(next(tmp_path.iterdir()).name), signal.SIGTERM)
        assert await job == "second"
