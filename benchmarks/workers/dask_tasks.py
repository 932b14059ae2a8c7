"""Dask with its defaults: a scheduler and two worker processes with one thread each, on loopback.

For many small items Dask's documentation recommends a collection, so cluster-tasks uses `dask.bag`.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import Any

import dask.bag
from distributed import Client, LocalCluster

from benchmarks.workers import _large_arrays as large
from benchmarks.workers._serve import options, serve
from benchmarks.workers._tasks import JOBS_IN_FLIGHT, WORKERS, busy, rate, same, slices

PARTITIONS = 4 * WORKERS  # few large partitions are no slower than chunks of 1,000


def _batched(client: Client, items: range) -> list[int]:
    bag = dask.bag.from_sequence(items, npartitions=PARTITIONS)
    return list(bag.map(same).compute(scheduler=client))


def _jobs(client: Client, items: range) -> list[int]:
    results: list[int] = []
    for wave in slices(items, JOBS_IN_FLIGHT):
        results += client.gather([client.submit(same, item) for item in wave])
    return results


def _short_tasks(client: Client, items: range) -> list[int]:
    return list(client.gather(client.map(busy, items)))


def _direct() -> bool | None:
    """Return Dask's argument `direct`. With its default, data passes the scheduler."""
    return True if "direct" in options() else None


def _echo_array(client: Client, array: Any) -> float:
    (scattered,) = client.scatter([array], hash=False, direct=_direct())
    echoed = client.submit(large.echo, scattered, pure=False)
    return large.total(client.gather(echoed, direct=_direct()))


def _sum_array(client: Client, array: Any) -> float:
    scattered = client.scatter(large.cut(array), hash=False, direct=_direct())
    return float(sum(client.gather(client.map(large.total, scattered, pure=False))))


@contextmanager
def _connect() -> Iterator[Client]:
    where = {"host": "127.0.0.1", "dashboard_address": None}
    with (
        LocalCluster(n_workers=WORKERS, threads_per_worker=1, processes=True, **where) as cluster,
        Client(cluster) as client,
    ):
        yield client


def measured(run: Callable[[Client, range], list[int]], count: int) -> float:
    """Items per second."""
    with _connect() as client:
        return rate(partial(run, client), count)


def measure_array(add_up: Callable[[Client, Any], float], count: int) -> float:
    """CPU time for an array of 100 MB, which is scattered to the workers."""
    with _connect() as client:
        return large.measure(partial(add_up, client), count)


if __name__ == "__main__":
    serve(
        {
            "cluster-tasks": partial(measured, _batched),
            "cluster-jobs": partial(measured, _jobs),
            "cluster-1ms": partial(measured, _short_tasks),
            "cpu-jobs": partial(measured, _jobs),
            "cpu-1ms": partial(measured, _short_tasks),
            "cpu-large-echo": partial(measure_array, _echo_array),
            "cpu-large-sum": partial(measure_array, _sum_array),
        }
    )
