"""The tasks that Holon, Ray, Dask and the executors all run, and how they are timed.

This module imports none of them, so that every system's workers can import it by name.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable, Iterator, Sequence
from time import perf_counter, sleep, thread_time
from typing import Any

import psutil

from benchmarks.workers._serve import has_orders, warm_up_size
from benchmarks.workers._server_process import tree_cpu_s

WORKERS = 2  # processes, each of which runs one task at a time
CHUNK = 1_000  # items per task, for systems that leave batching to the user
JOBS_IN_FLIGHT = 1_000
EXECUTIONS_IN_FLIGHT = 10_000  # what an engine queues by default
BUSY_S = 0.001
REST_S = 1.0


def same(value: int) -> int:
    """Return the input."""
    return value


def busy(value: int) -> int:
    """Return the input after a millisecond of CPU time."""
    until = thread_time() + BUSY_S
    while thread_time() < until:
        sum(range(200))
    return value


def slices(items: Sequence[Any], size: int) -> Iterator[Sequence[Any]]:
    """Split `items` into consecutive slices of at most `size`."""
    return (items[start : start + size] for start in range(0, len(items), size))


def passes(count: int) -> list[Sequence[Any]]:
    """The inputs of the warm-up and of the timed pass. They differ, as Dask caches equal calls."""
    numbers = [range(count, count + warm_up_size(count)), range(count)]
    if not has_orders():
        return [*numbers]

    from benchmarks.workers._orders import new_order

    return [[new_order(number) for number in one_pass] for one_pass in numbers]


class Meter:
    """The wall time since it was made, and the CPU time of this process and all below it."""

    def __init__(self) -> None:
        self._cpu_s = tree_cpu_s(psutil.Process())
        self._began = perf_counter()

    def read(self) -> tuple[float, float]:
        """Return both, in seconds."""
        wall_s = perf_counter() - self._began
        return wall_s, tree_cpu_s(psutil.Process()) - self._cpu_s


def measures_cpu() -> bool:
    """Whether the benchmark on the command line is about CPU time."""
    return sys.argv[1].startswith("cpu-")


def _net_cpu_s(work: tuple[float, float], rest: tuple[float, float]) -> float:
    """The CPU time of some work, less what the system uses at rest in that time."""
    return work[1] - work[0] * rest[1] / rest[0]


def rate(run: Callable[[range], Sequence[int]], count: int) -> float:
    """Items per second of `run`, which must return every input, in order. For the benchmarks of CPU
    time it is the seconds per item.
    """
    for items in passes(count):
        meter = Meter()
        results = run(items)
        work = meter.read()
        assert list(results) == list(items)
    if not measures_cpu():
        return count / work[0]
    sleep(REST_S / 2)  # for what the system cleans up
    meter = Meter()
    sleep(REST_S)
    return _net_cpu_s(work, meter.read()) / count


async def async_rate(run: Callable[[range], Awaitable[Sequence[int]]], count: int) -> float:
    """`rate` for a coroutine function."""
    for items in passes(count):
        meter = Meter()
        results = await run(items)
        work = meter.read()
        assert list(results) == list(items)
    if not measures_cpu():
        return count / work[0]
    await asyncio.sleep(REST_S / 2)
    meter = Meter()
    await asyncio.sleep(REST_S)
    return _net_cpu_s(work, meter.read()) / count
