"""How many threads the calls of a sync step get."""

import asyncio
import threading
import time
from itertools import count

from holon_actors import flow
from holon_actors.durable import DurableEngine
from holon_actors.durable.host import thread_limits
from holon_actors.durable.host.thread_limits import THREADS_MIN
from holon_actors.runtime.threads import WorkerThread
from tests.support.waiting import until

NEVER = "1h"


async def test_steps_that_wait_get_as_many_threads_as_there_are_slots():
    everyone = threading.Barrier(30)

    @flow
    def meet() -> int:
        return everyone.wait()

    async with DurableEngine(":memory:", [meet], max_concurrency=30, lease=NEVER) as engine:
        arrivals = await asyncio.gather(*(engine.execute(meet) for _ in range(30)))
    assert sorted(arrivals) == [*range(30)]


async def test_steps_that_compete_for_the_gil_get_few_threads_and_delay_no_other_step(
    monkeypatch, caplog
):
    cpu_time, ends, begun = count(step=1e6), threading.Event(), []
    monkeypatch.setattr(WorkerThread, "cpu_time_s", lambda _: next(cpu_time))
    monkeypatch.setattr(thread_limits, "takes_long_to_get_gil", lambda _: True)
    monkeypatch.setattr(thread_limits, "_SAMPLE_S", 0.001)

    @flow
    def compute(number: int) -> int:
        begun.append(number)
        ends.wait()
        return number

    @flow
    def other() -> str:
        return "ran"

    async with DurableEngine(":memory:", [compute, other], lease=NEVER) as engine:
        *jobs, last = [await engine.submit(compute, number) for number in range(20)]
        try:
            await until(lambda: "'compute' is CPU-bound" in caplog.text)
            await until(lambda: len(begun) >= THREADS_MIN)
            assert await engine.execute(other) == "ran"
            await engine.cancel(last.id)
            await asyncio.gather(last, return_exceptions=True)
            assert (len(begun), (await engine.describe(last.id)).steps) == (THREADS_MIN, [])
        finally:
            ends.set()
        assert await asyncio.gather(*jobs) == [*range(19)]


async def test_a_thread_that_computes_is_noticed():
    ends = threading.Event()

    def compute():
        while not ends.is_set():
            pass

    computing = asyncio.create_task(asyncio.to_thread(compute))
    try:
        await until(lambda: thread_limits.takes_long_to_get_gil(time.monotonic))
    finally:
        ends.set()
        await computing
