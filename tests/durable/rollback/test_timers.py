"""A job with asyncio's timers that 0.3.0 has left paused in a store."""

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


async def _run(store, action):
    async with DurableEngine(store, [naps]) as engine:
        if action == "pause":
            with suppress(JobPaused):
                await engine.execute(naps, id="job")
        elif action == "resume":
            await engine.resume("job")
            await anext(aiter(engine.job("job").stream()))
        else:
            sys.stdout.write(await engine.job("job"))
    if action == "resume":
        async with DurableEngine(store) as client:
            await client.send_event("job", "go", "done")


def main():
    asyncio.run(_run(*sys.argv[1:]))


@pytest.mark.full
def test_a_job_that_paused_for_a_sleep_resumes(release_0_3_0, tmp_path):
    program = "tests.durable.rollback.test_timers", str(tmp_path / "jobs.db")
    release_0_3_0.run(*program, "pause")
    THIS_VERSION.run(*program, "resume")
    assert THIS_VERSION.run(*program, "finish") == "done"
