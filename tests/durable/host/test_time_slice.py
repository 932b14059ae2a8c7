"""Replays leave the event loop to others, however many are ready at once."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.durable.host.services import SLICE_S
from tests.support.waiting import until


class SlowWork:
    """Work that uses up a time slice, by a clock of its own."""

    def __init__(self):
        self.by_iteration = Counter()  # of the event loop
        self._iteration = 0

    def __call__(self):
        self.by_iteration[self._iteration] += 1

    @asynccontextmanager
    async def counted_in(self, engine):
        engine._runner.time_slice._clock = lambda: 2 * SLICE_S * self.by_iteration.total()
        engine._runner.time_slice._deadline = None
        ticker = asyncio.create_task(self._tick())
        yield
        ticker.cancel()

    async def _tick(self):
        while True:
            self._iteration += 1
            await asyncio.sleep(0)


@pytest.mark.system
async def test_slow_replays_take_separate_iterations(tmp_path):
    work = SlowWork()

    @flow(durable=True)
    async def job() -> int:
        for _ in range(10):
            await flows.step(int)
            work()
        return await flows.wait_for_event("go", int)

    async with DurableEngine(tmp_path / "jobs.db", flows=[job]) as engine:
        ids = [each.id for each in await asyncio.gather(*(engine.submit(job) for _ in range(6)))]
        await until(lambda: len(engine._runner._waiting) == 6)
    work.by_iteration.clear()
    async with DurableEngine(tmp_path / "jobs.db", flows=[job]) as engine, work.counted_in(engine):
        await asyncio.gather(*(engine.send_event(each, "go", 1) for each in ids))
        assert [await engine.job(each) for each in ids] == [1] * 6
    assert work.by_iteration.total() == 60
    assert max(work.by_iteration.values()) <= 4
