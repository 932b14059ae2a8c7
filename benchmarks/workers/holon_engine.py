"""Holon's engine with its defaults: submit as many executions as its queue holds, then gather.

engine-thread sets no isolation: a thread is the default for a sync flow. The other two set theirs.
"""

import asyncio
from functools import partial
from typing import Any

from benchmarks.workers import _large_arrays as large
from benchmarks.workers._serve import on_loop, serve
from benchmarks.workers._tasks import EXECUTIONS_IN_FLIGHT, async_rate, slices
from benchmarks.workers.noop_flows import same
from holon_actors import Engine, flow


async def executions(count: int, **settings: Any) -> float:
    """Executions of a no-op flow per second."""
    async with Engine(**settings) as engine:
        return await async_rate(partial(_submit_each, engine), count)


async def _submit_each(engine: Engine, items: range) -> list[int]:
    results: list[int] = []
    for wave in slices(items, EXECUTIONS_IN_FLIGHT):
        results += await asyncio.gather(*[engine.submit(same, item) for item in wave])
    return results


async def echo_array(count: int) -> float:
    """CPU time for an array of 100 MB that a flow with process isolation returns."""
    echo = flow(large.echo, isolation="process")
    async with Engine() as engine:

        async def add_up(array: Any) -> float:
            return large.total(await engine.execute(echo, array))

        return await large.measure_async(add_up, count)


if __name__ == "__main__":
    serve(
        {
            "engine-thread": on_loop(executions),
            "engine-inline": on_loop(partial(executions, isolation="inline")),
            "engine-process": on_loop(partial(executions, isolation="process")),
            "cpu-large-echo": on_loop(echo_array),
        }
    )
