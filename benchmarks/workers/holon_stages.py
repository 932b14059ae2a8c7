"""Compositions and resources on an engine with its defaults."""

import asyncio
from concurrent.futures import ProcessPoolExecutor
from functools import partial
from statistics import median
from time import perf_counter
from typing import Any

from benchmarks.workers._serve import on_loop, options, serve
from benchmarks.workers._tasks import EXECUTIONS_IN_FLIGHT, async_rate, slices
from benchmarks.workers.noop_flows import same
from holon_actors import Engine, Flow, flow, flows, needs, resource

STEPS = 3_000_000  # about a tenth of a second


def count_up(steps: int) -> int:
    """Hold the GIL for a fixed amount of work."""
    return sum(step & 1 for step in range(steps))


@resource
def offset() -> int:
    """A resource that is open after its first use."""
    return 0


@flow
def shifted(value: int, *, offset: int = needs(offset)) -> int:
    """Return the input."""
    return value + offset


def _branches_in_pool(repeats: int) -> float:
    """The same with the standard library, which shows what the machine's cores allow."""
    seconds = []
    with ProcessPoolExecutor(2) as pool:
        for _ in range(1 + repeats):
            started = perf_counter()
            assert list(pool.map(count_up, [STEPS] * 2)) == [STEPS // 2] * 2
            seconds.append(perf_counter() - started)
    return median(seconds[1:])


async def branches(repeats: int) -> float:
    """Median seconds of one call with two branches."""
    if "pool" in options():
        return _branches_in_pool(repeats)
    branch = flow(count_up, isolation="auto" if "in-turn" in options() else "process")
    both = flows.parallel([branch, branch])
    seconds = []
    async with Engine() as engine:
        for _ in range(1 + repeats):  # the first starts the processes
            started = perf_counter()
            assert await engine.execute(both, STEPS) == [STEPS // 2] * 2
            seconds.append(perf_counter() - started)
    return median(seconds[1:])


async def executions(measured: Flow[Any, Any], count: int) -> float:
    """Executions per second. An option puts a plain no-op flow in the place of `measured`."""
    measured = same if {"one-function", "no-resource"} & {*options()} else measured

    async def submit_each(items: range) -> list[int]:
        results: list[int] = []
        for wave in slices(items, EXECUTIONS_IN_FLIGHT):
            results += await asyncio.gather(*[engine.submit(measured, item) for item in wave])
        return results

    async with Engine() as engine:
        return await async_rate(submit_each, count)


if __name__ == "__main__":
    serve(
        {
            "stage-branches": on_loop(branches),
            "stage-pipe": on_loop(partial(executions, flows.pipe(*[same] * 5))),
            "stage-resource": on_loop(partial(executions, shifted)),
        }
    )
