"""A job with asyncio's timers in a store that this version shares with 0.3.0."""

import asyncio
import sys
from contextlib import suppress

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, JobPaused
from tests.support.last_release import THIS_VERSION

pytestmark = pytest.mark.system


@flow(durable=True)
async def naps() -> str:
    await asyncio.sleep(0.01)
    flows.emit("awake")
    return await flows.wait_for_event("go", str)


@flow(durable=True)
async def other() -> str:
    await flows.sleep(0.01)
    return "other"


async def _run(store, action):
    async with DurableEngine(store, [naps, other]) as engine:
        if action == "pause":
            with suppress(JobPaused):
                await engine.execute(naps, id="job")
        elif action == "resume":
            await engine.resume("job")
            await anext(aiter(engine.job("job").stream()))
        else:
            sys.stdout.write(
                await (engine.execute(other) if action == "other" else engine.job("job"))
            )
    if action == "resume":
        async with DurableEngine(store) as client:
            await client.send_event("job", "go", "done")


def main():
    asyncio.run(_run(*sys.argv[1:]))


@pytest.mark.full
def test_a_job_that_paused_for_a_sleep_resumes_and_0_3_0_then_skips_it(release_0_3_0, tmp_path):
    program = "tests.durable.rollback.test_timers", str(tmp_path / "jobs.db")
    release_0_3_0.run(*program, "pause")
    THIS_VERSION.run(*program, "resume")
    assert release_0_3_0.run(*program, "other") == "other"
    assert THIS_VERSION.run(*program, "finish") == "done"
