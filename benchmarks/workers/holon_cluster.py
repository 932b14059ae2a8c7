"""A coordinator with two workers in processes of their own.

Each worker has one slot, as with `holon cluster up`. The task benchmarks use a client in this
process and a coordinator in another one:
cluster-tasks: no-op items through `map`, which batches them.
cluster-jobs: one `submit` for each no-op item.
cluster-1ms: items of a millisecond through `map`.

cluster-array: N arrays of 1 MiB as one, through a flow that reads one element of each slice. Here
the coordinator is in this process, so the data crosses one link, as it does for pyzmq.
"""

import asyncio
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from time import perf_counter

import numpy as np

from benchmarks.workers import _tasks
from benchmarks.workers._serve import on_loop, serve
from benchmarks.workers._tasks import JOBS_IN_FLIGHT, WORKERS, async_rate, slices
from benchmarks.workers.noop_flows import same
from holon_actors import flow
from holon_actors.distributed import Coordinator, CoordinatorClient, Worker

ARRAY_BYTES = 2**20
COMMAND = (sys.executable, "-m", "benchmarks.workers.holon_cluster")

busy = flow(_tasks.busy)


@flow
def first(data: np.ndarray) -> float:
    """Return the first element."""
    return float(data[0])


async def _work(coordinator: str) -> None:
    async with Worker(join=[coordinator], flows=[same, busy, first], max_concurrency=1):
        await asyncio.Event().wait()


@asynccontextmanager
async def _cluster() -> AsyncIterator[Coordinator]:
    """Yield a coordinator whose workers have joined."""
    async with Coordinator(bind="tcp://127.0.0.1:0") as coordinator:
        workers = [
            subprocess.Popen([*COMMAND, "work", str(coordinator.endpoint)])  # noqa: ASYNC220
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


async def _coordinate() -> None:
    """Run a cluster and print its address. Stop when standard input is closed."""
    async with _cluster() as coordinator:
        print(coordinator.endpoint, flush=True)
        await asyncio.to_thread(sys.stdin.read)


async def _batched(client: CoordinatorClient, items: range) -> list[int]:
    return [result async for result in client.map(same, items)]


async def _jobs(client: CoordinatorClient, items: range) -> list[int]:
    results: list[int] = []
    for wave in slices(items, JOBS_IN_FLIGHT):
        jobs = await asyncio.gather(*(client.submit(same, item) for item in wave))
        results += await asyncio.gather(*jobs)
    return results


async def _short_tasks(client: CoordinatorClient, items: range) -> list[int]:
    return [result async for result in client.map(busy, items)]


async def measured(
    run: Callable[[CoordinatorClient, range], Awaitable[list[int]]], count: int
) -> float:
    """Items per second."""
    process = await asyncio.create_subprocess_exec(
        *COMMAND, "coordinate", stdin=subprocess.PIPE, stdout=subprocess.PIPE
    )
    try:
        assert process.stdout is not None
        endpoint = (await process.stdout.readline()).decode().strip()
        async with CoordinatorClient([endpoint]) as client:
            return await async_rate(partial(run, client), count)
    finally:
        await process.communicate(b"\n")  # closes its input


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
    elif sys.argv[1] == "coordinate":
        asyncio.run(_coordinate())
    else:
        serve(
            {
                "cluster-tasks": on_loop(partial(measured, _batched)),
                "cluster-jobs": on_loop(partial(measured, _jobs)),
                "cluster-1ms": on_loop(partial(measured, _short_tasks)),
                "cluster-array": on_loop(array),
            }
        )
