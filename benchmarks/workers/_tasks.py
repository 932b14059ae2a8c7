"""The tasks that Holon, Ray, Dask and the executors all run, and how they are timed.

This module imports none of them, so that every system's workers can import it by name.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from time import perf_counter, thread_time

from benchmarks.workers._serve import warm_up_size

WORKERS = 2  # processes, each of which runs one task at a time
CHUNK = 1_000  # items per task, for systems that leave batching to the user
JOBS_IN_FLIGHT = 1_000
EXECUTIONS_IN_FLIGHT = 10_000  # what an engine queues by default
BUSY_S = 0.001


def same(value: int) -> int:
    """Return the input."""
    return value


def busy(value: int) -> int:
    """Return the input after a millisecond of CPU time."""
    until = thread_time() + BUSY_S
    while thread_time() < until:
        sum(range(200))
    return value


def slices(items: range, size: int) -> Iterator[range]:
    """Split `items` into consecutive slices of at most `size`."""
    return (items[start : start + size] for start in range(0, len(items), size))


def passes(count: int) -> tuple[range, range]:
    """The inputs of the warm-up and of the timed pass. They differ, as Dask caches equal calls."""
    return range(count, count + warm_up_size(count)), range(count)


def rate(run: Callable[[range], Sequence[int]], count: int) -> float:
    """Items per second of `run`, which must return every input, in order."""
    for items in passes(count):
        started = perf_counter()
        results = run(items)
        elapsed = perf_counter() - started
        assert list(results) == list(items)
    return count / elapsed


async def async_rate(run: Callable[[range], Awaitable[Sequence[int]]], count: int) -> float:
    """`rate` for a coroutine function."""
    for items in passes(count):
        started = perf_counter()
        results = await run(items)
        elapsed = perf_counter() - started
        assert list(results) == list(items)
    return count / elapsed
