"""The standard library's executors, called directly: there is no event loop in between.

engine-*: a pool of the default size. It gets as many calls at a time as the engine does.
cluster-*: two processes, like every other system in these benchmarks.
"""

from concurrent.futures import Executor, ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial

from benchmarks.workers import _large_arrays as large
from benchmarks.workers._serve import serve
from benchmarks.workers._tasks import (
    CHUNK,
    EXECUTIONS_IN_FLIGHT,
    JOBS_IN_FLIGHT,
    WORKERS,
    busy,
    rate,
    same,
    slices,
)


def executions(kind: type[Executor], count: int) -> float:
    """No-op calls per second."""
    with kind() as pool:
        return rate(partial(_submit_each, pool, EXECUTIONS_IN_FLIGHT), count)


def batched(count: int) -> float:
    """No-op items per second, in chunks."""
    with ProcessPoolExecutor(WORKERS) as pool:
        return rate(lambda items: list(pool.map(same, items, chunksize=CHUNK)), count)


def jobs(count: int) -> float:
    """No-op items per second, with one `submit` for each."""
    with ProcessPoolExecutor(WORKERS) as pool:
        return rate(partial(_submit_each, pool, JOBS_IN_FLIGHT), count)


def short_tasks(count: int) -> float:
    """Tasks of a millisecond per second, through `map` with its default chunk size."""
    with ProcessPoolExecutor(WORKERS) as pool:
        return rate(lambda items: list(pool.map(busy, items)), count)


def _submit_each(pool: Executor, in_flight: int, items: range) -> list[int]:
    results: list[int] = []
    for wave in slices(items, in_flight):
        futures = [pool.submit(same, item) for item in wave]
        results += [future.result() for future in futures]
    return results


def echo_array(count: int) -> float:
    """CPU time for an array of 100 MB that a process returns."""
    with ProcessPoolExecutor(1) as pool:
        pool.submit(same, 0).result()  # The process is forked before the array exists.
        return large.measure(
            lambda array: large.total(pool.submit(large.echo, array).result()), count
        )


if __name__ == "__main__":
    serve(
        {
            "engine-thread": partial(executions, ThreadPoolExecutor),
            "engine-inline": partial(executions, ThreadPoolExecutor),
            "engine-process": partial(executions, ProcessPoolExecutor),
            "cluster-tasks": batched,
            "cluster-jobs": jobs,
            "cluster-1ms": short_tasks,
            "cpu-large-echo": echo_array,
        }
    )
