"""The work on an array of 100 MB that all systems do. This module imports none of them."""

from collections.abc import Awaitable, Callable, Sequence

import numpy as np

from benchmarks.workers._tasks import WORKERS, async_rate, rate

LENGTH = 12_500_000
_SLICES = 4 * WORKERS  # for the systems whose users cut the array by hand


def echo(array: np.ndarray) -> np.ndarray:
    """Return the input."""
    return array


def total(rows: np.ndarray) -> float:
    """Return the sum of all elements."""
    return float(rows.sum())


def cut(array: np.ndarray) -> list[np.ndarray]:
    """Return a few slices for each worker."""
    return np.array_split(array, _SLICES)


def measure(add_up: Callable[[np.ndarray], float], count: int) -> float:
    """Return the CPU time of one call of `add_up`, which has to return the sum of the array."""
    array = np.ones(LENGTH)
    return rate(lambda calls: [call for call in calls if add_up(array) == LENGTH], count)


async def measure_async(add_up: Callable[[np.ndarray], Awaitable[float]], count: int) -> float:
    """`measure` for a coroutine function."""
    array = np.ones(LENGTH)

    async def run(calls: range) -> Sequence[int]:
        return [call for call in calls if await add_up(array) == LENGTH]

    return await async_rate(run, count)
