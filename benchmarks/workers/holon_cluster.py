"""A coordinator with two workers in processes of their own.

Each worker has one slot, as with `holon cluster up`. The task benchmarks use a client in this
process, `holon coordinator` and `holon worker`:
cluster-tasks: no-op items through `map`, which batches them.
cluster-jobs: one `submit` for each no-op item. cluster-jobs-order: each item is an order.
cluster-1ms: items of a millisecond through `map`.
cpu-jobs, cpu-1ms: the CPU time of the last two. cpu-jobs-raft: with three coordinators.

cluster-array: N arrays of 1 MiB as one, through a flow that reads one element of each slice. Here
the coordinator is in this process, so the data crosses one link, as it does for pyzmq.
"""

import asyncio
import subprocess
import sys
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import ExitStack, asynccontextmanager
from functools import partial
from time import perf_counter

import numpy as np

from benchmarks.workers import _cluster_flows
from benchmarks.workers import _large_arrays as large
from benchmarks.workers._cluster_flows import busy, same, same_order
from benchmarks.workers._ports import free_ports
from benchmarks.workers._serve import has_orders, on_loop, serve
from benchmarks.workers._server_process import running
from benchmarks.workers._tasks import JOBS_IN_FLIGHT, WORKERS, async_rate, slices
from holon_actors import flow
from holon_actors.distributed import Coordinator, CoordinatorClient, Worker

ARRAY_BYTES = 2**20
COMMAND = (sys.executable, "-m", "benchmarks.workers.holon_cluster")
HOLON = (sys.executable, "-m", "holon_actors")
QUIET = ("--log-level", "error")


@flow
def first(data: np.ndarray) -> float:
    """Return the first element."""
    return float(data[0])


async def _work(coordinator: str) -> None:
    async with Worker(join=[coordinator], flows=[first], max_concurrency=1):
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


async def _batched(client: CoordinatorClient, items: range) -> list[int]:
    return [result async for result in client.map(same, items)]


async def _jobs(client: CoordinatorClient, items: range) -> list[int]:
    task = same_order if has_orders() else same
    results: list[int] = []
    for wave in slices(items, JOBS_IN_FLIGHT):
        jobs = await asyncio.gather(*(client.submit(task, item) for item in wave))
        results += await asyncio.gather(*jobs)
    return results


async def _short_tasks(client: CoordinatorClient, items: range) -> list[int]:
    return [result async for result in client.map(busy, items)]


@asynccontextmanager
async def _connect(members: int = 1) -> AsyncIterator[CoordinatorClient]:
    """Yield a client of coordinators and workers that run in processes of their own."""
    urls = [f"tcp://127.0.0.1:{free_ports(1)[0]}" for _ in range(members)]
    with ExitStack() as stack:
        directory = stack.enter_context(tempfile.TemporaryDirectory())
        for number, url in enumerate(urls):
            raft = ("--members", ",".join(urls), "--data-dir", f"{directory}/{number}")
            command = (*HOLON, "coordinator", "--bind", url, *(raft if members > 1 else ()))
            stack.enter_context(running((*command, *QUIET)))
        worker = (*HOLON, "worker", _cluster_flows.__file__, "--join", ",".join(urls))
        for _ in range(WORKERS):
            stack.enter_context(running((*worker, "--concurrency", "1", *QUIET)))
        async with CoordinatorClient(urls) as client:
            await _wait_for_workers(client)
            yield client


async def measured(
    run: Callable[[CoordinatorClient, range], Awaitable[list[int]]], count: int, members: int = 1
) -> float:
    """See `rate`."""
    async with _connect(members) as client:
        return await async_rate(partial(run, client), count)


async def _wait_for_workers(client: CoordinatorClient) -> None:
    while True:
        job = await client.submit(busy, range(50), each=True)
        await job
        if len((await client.describe(job.id)).trace.workers) == WORKERS:
            return


async def array(count: int) -> float:
    """Bytes per second."""
    async with _cluster() as coordinator:
        data = np.ones(count * ARRAY_BYTES // 8)
        for _ in range(3):  # workers get new memory from the system at first, which takes longer
            started = perf_counter()
            assert await coordinator.execute(first, data, partition="data", reduce=max) == 1.0
        return count * ARRAY_BYTES / (perf_counter() - started)


async def sum_array(count: int) -> float:
    """CPU time for summing an array of 100 MB in slices."""
    async with _connect() as client:
        add_up = partial(client.execute, _cluster_flows.total, partition="rows", reduce=sum)
        return await large.measure_async(add_up, count)


if __name__ == "__main__":
    if sys.argv[1] == "work":
        asyncio.run(_work(sys.argv[2]))
    else:
        serve(
            {
                "cluster-tasks": on_loop(partial(measured, _batched)),
                "cluster-jobs": on_loop(partial(measured, _jobs)),
                "cluster-1ms": on_loop(partial(measured, _short_tasks)),
                "cpu-jobs": on_loop(partial(measured, _jobs)),
                "cpu-jobs-raft": on_loop(partial(measured, _jobs, members=3)),
                "cpu-1ms": on_loop(partial(measured, _short_tasks)),
                "cluster-array": on_loop(array),
                "cpu-large-sum": on_loop(sum_array),
            }
        )
