"""output-STORE: values per second that a step emits and a client reads, from the submit until the
reader has the last one. The size is the number of values, which are short strings.

The step runs on the event loop, and yields to it after every 100 values. The client has a
connection of its own, and shares the process.
"""

import asyncio
from functools import partial
from time import perf_counter

from benchmarks.workers._serve import on_loop, serve
from benchmarks.workers.durable_steps import new_store
from holon_actors import flow, flows
from holon_actors.durable import DurableEngine


@flow
async def tokens(count: int) -> None:
    for at in range(count):
        flows.emit(f"token {at}")
        if at % 100 == 0:
            await asyncio.sleep(0)


async def output(kind: str, count: int) -> float:
    """Values per second."""
    with new_store(kind) as url:
        async with DurableEngine(url, [tokens]) as engine, DurableEngine(url) as client:
            started = perf_counter()
            job = await engine.submit(tokens, count)
            received = 0
            async for each in client.job(job.id).stream():
                assert each.value == f"token {received}"
                received += 1
            assert received == count
            return count / (perf_counter() - started)


if __name__ == "__main__":
    serve({f"output-{kind}": on_loop(partial(output, kind)) for kind in ("sqlite", "postgres")})
