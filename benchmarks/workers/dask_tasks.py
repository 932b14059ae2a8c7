"""Dask on one machine: a scheduler and two worker processes with a thread each.

Workers get all tasks at once (`worker-saturation`), which is the fastest for tasks this small.
"""

from time import perf_counter

import dask
from distributed import Client, LocalCluster

from benchmarks.workers._serve import serve, warm_up_size
from benchmarks.workers.executors import WORKERS, same


def tasks(count: int) -> float:
    """Tasks per second."""
    dask.config.set({"distributed.scheduler.worker-saturation": float("inf")})
    where = {"host": "127.0.0.1", "dashboard_address": None}
    with (
        LocalCluster(n_workers=WORKERS, threads_per_worker=1, processes=True, **where) as cluster,
        Client(cluster) as client,
    ):
        begin = 0
        for size in (warm_up_size(count), count):
            started = perf_counter()
            # Each number once: the results of equal calls would be kept.
            futures = client.map(same, range(begin, begin + size))
            assert len(client.gather(futures)) == size
            begin += size
        return count / (perf_counter() - started)


if __name__ == "__main__":
    serve({"cluster-tasks": tasks})
