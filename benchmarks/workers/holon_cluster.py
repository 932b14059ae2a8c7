"""A coordinator with two workers in processes of their own.

cluster-tasks: no-op tasks through `map`, until the last result is there.
cluster-array: N arrays of 1 MiB as one, through a flow that looks at one element of each slice.
"""

import asyncio
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from time import perf_counter

import numpy as np

from benchmarks.workers._serve import on_loop, serve, warm_up_size
from benchmarks.workers.noop_flows import same
from holon_actors import flow
from holon_actors.distributed import Coordinator, Worker

WORKERS = 2
ARRAY_BYTES = 2**20


@flow
def first(data: np.ndarray) -> float:
    """Return the first element."""
    return float(data[0])


async def _work(coordinator: str) -> None:
    async with Worker(join=[coordinator], flows=[same, first], max_concurrency=1):
        await asyncio.Event().wait()


@asynccontextmanager
async def _cluster() -> AsyncIterator[Coordinator]:
    """Yield a coordinator whose workers are there."""
    async with Coordinator(bind="tcp://127.0.0.1:0") as coordinator:
        command = [sys.executable, "-m", "benchmarks.workers.holon_cluster", "work"]
        workers = [
            subprocess.Popen([*command, str(coordinator.endpoint)])  # noqa: ASYNC220
            for _ in range(WORKERS)
        ]
        try:
            while f"\nholon_workers {WORKERS}\n" not in coordinator.metrics():  # noqa: ASYNC110
                await asyncio.sleep(0.01)
            yield coordinator
        finally:
            for worker in workers:
                worker.kill()
                worker.wait()


async def tasks(count: int) -> float:
    """Tasks per second."""
    async with _cluster() as coordinator:
        for size in (warm_up_size(count), count):
            started = perf_counter()
            total = 0
            async for result in coordinator.map(same, range(size)):
                total += result
            assert total == size * (size - 1) // 2
        return count / (perf_counter() - started)


async def array(count: int) -> float:
    """Bytes per second."""
    async with _cluster() as coordinator:
        data = np.ones(count * ARRAY_BYTES // 8)
        for _ in range(3):  # workers get new memory from the system at first, which takes longer
            started = perf_counter()
            assert await coordinator.execute(first, data, partition="data", reduce=max) == 1.0
        return count * ARRAY_BYTES / (perf_counter() - started)


if __name__ == "__main__":
    if sys.argv[1] == "work":
        asyncio.run(_work(sys.argv[2]))
    else:
        serve({"cluster-tasks": on_loop(tasks), "cluster-array": on_loop(array)})
