"""A coordinator under uneven and heavy work. Client, coordinator and workers share this process.

cluster-batch-size: no-op items in a batch of `map`, while three flows compute in the same worker.
cluster-slow-items, cluster-slow-last: the time of an ideal pool over that of `map`, simulated.
cluster-gc: the longest garbage collection, until N finished jobs are kept.
"""

import asyncio
import gc
import heapq
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from threading import Event
from time import thread_time
from typing import Any

from benchmarks.workers._cluster_flows import same
from benchmarks.workers._serve import on_loop, serve
from benchmarks.workers._tasks import JOBS_IN_FLIGHT, WORKERS, slices
from holon_actors import Engine, flow
from holon_actors.distributed import Coordinator, SchedulingSettings, Worker
from holon_actors.testing import Simulation

COMPUTING = 3


@flow
async def nap(seconds: float) -> None:
    """Take some virtual time."""
    await asyncio.sleep(seconds)


@asynccontextmanager
async def _cluster(engine: Engine | None = None, **options: Any) -> AsyncIterator[Coordinator]:
    worker = Worker(bind="tcp://127.0.0.1:0", flows=[same], engine=engine)
    async with worker, Coordinator([str(worker.endpoint)], **options) as coordinator:
        await coordinator.execute(same, 1)
        yield coordinator


async def batch_size(count: int) -> float:
    """Items in a batch, on average."""
    engine, done = Engine(max_concurrency=COMPUTING + 1), Event()

    @flow
    def compute() -> None:
        while not done.is_set():
            sum(range(200))

    async with _cluster(engine) as coordinator:
        computing = [engine.submit(compute) for _ in range(COMPUTING)]
        before = engine.stats().submitted
        try:
            assert [each async for each in coordinator.map(same, range(count))] == [*range(count)]
        finally:
            done.set()
        await asyncio.gather(*computing)
        return count / (engine.stats().submitted - before)


def efficiency(items: Sequence[float]) -> float:
    """The time of a pool that hands out one task at a time, over that of an ordered `map`."""
    ends = [0.0] * WORKERS
    for seconds in items:
        heapq.heapreplace(ends, ends[0] + seconds)

    async def scenario(sim: Simulation) -> float:
        first, second = (Worker(flows=[nap], system=sim.node(n), max_concurrency=1) for n in "ab")
        coordinator = Coordinator(["sim://a", "sim://b"], system=sim.node("coordinator"))
        async with first, second, coordinator:
            await asyncio.sleep(1)
            began = sim.time()
            assert len([each async for each in coordinator.map(nap, items)]) == len(items)
            return sim.time() - began

    return max(ends) / Simulation(seed=1).run(scenario)


async def longest_collection(count: int) -> float:
    """Seconds of CPU time."""
    times = [0.0]

    def note(phase: str, _info: object) -> None:
        times.append(thread_time() if phase == "start" else thread_time() - times.pop())

    async with _cluster(settings=SchedulingSettings(keep_max=count + 1)) as coordinator:
        gc.callbacks.append(note)
        for wave in slices(range(count), JOBS_IN_FLIGHT):
            jobs = await asyncio.gather(*(coordinator.submit(same, item) for item in wave))
            assert await asyncio.gather(*jobs) == [*wave]
        gc.collect()  # there may have been no full collection lately
        gc.callbacks.remove(note)
    return max(times)


if __name__ == "__main__":
    serve(
        {
            "cluster-batch-size": on_loop(batch_size),
            "cluster-slow-items": lambda count: efficiency(([10.0] + [0.1] * count) * 2),
            "cluster-slow-last": lambda count: efficiency([0.0001] * count + [5.0] * 10),
            "cluster-gc": on_loop(longest_collection),
        }
    )
