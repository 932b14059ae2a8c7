"""What Holon reports of a job that does not run names the real cause."""

import pytest

from holon_actors import flow, flows, testing
from holon_actors.durable import DurableEngine, JobPaused
from holon_actors.durable.client import why_held


def test_a_replay_that_raises_names_its_exception():
    prices = {"tea": 3}

    @flow(durable=True)
    async def order() -> int:
        price = prices["tea"]
        await flows.record("charge", prices.clear)
        await flows.sleep("1d")
        return price

    with testing.TestEngine([order]) as engine, pytest.raises(JobPaused, match="KeyError: 'tea'"):
        engine.execute(order)


async def test_a_suspension_does_not_hold_back_a_finished_job():
    @flow
    async def greet() -> str:
        return "hello"

    async with DurableEngine(":memory:", [greet]) as engine:
        await engine.execute(greet, id="finished")
        await engine.suspend(greet)
        await engine.submit(greet, id="queued")
        jobs = engine._jobs
        for job_id, reason in {"finished": "", "queued": "suspend"}.items():
            assert await why_held(jobs.connection, (await jobs.find(job_id)).head) == reason
