"""How engines claim jobs: with keys, behind a backlog, and among each other.

other-key-STORE: seconds from the submit of a job until it starts, while the size is the number of
    queued jobs of another key. Their steps take 10 ms, so a slot is free all the time.
keys-STORE: jobs per second, while the size is the number of queued jobs. Each has a key of its own,
    or with the option `few`, they have ten keys.
shares-STORE: by how much the share of one of three engines differs from a third, at most.
    The size is the number of jobs. A step takes 100 ms, and each engine runs ten at once.
"""

import asyncio
from collections import Counter
from collections.abc import Callable
from contextlib import AsyncExitStack
from functools import partial
from time import perf_counter

from benchmarks.workers._serve import on_loop, options, serve
from benchmarks.workers.durable_steps import new_store
from holon_actors import flow
from holon_actors.durable import DurableEngine
from holon_actors.persistence.rows import keys

MEASURED = 5_000  # jobs


async def _fill(url: str, jobs: int, key_of: Callable[[int], str | None]) -> None:
    async with DurableEngine(url) as client:
        await client.submit_many("work", range(jobs), key=key_of)


async def other_key(kind: str, jobs: int) -> float:
    """The longest of five waits, in seconds."""
    started: asyncio.Queue[float] = asyncio.Queue()

    @flow
    async def work(number: int) -> None:
        if number < 0:
            started.put_nowait(perf_counter())
        await asyncio.sleep(0.01)

    with new_store(kind) as url:
        await _fill(url, jobs, lambda _: "large")
        async with DurableEngine(url, [work]), DurableEngine(url) as client:
            waits = []
            for number in range(5):
                submitted = perf_counter()
                await client.submit("work", -1, key=f"small-{number}")
                waits.append(await started.get() - submitted)
            return max(waits)


async def with_keys(kind: str, jobs: int) -> float:
    """Jobs per second, once every queue has its turn."""
    runs: asyncio.Queue[None] = asyncio.Queue()
    has_tickets = asyncio.Event()

    @flow
    async def work(number: int) -> None:
        await has_tickets.wait()
        runs.put_nowait(None)

    measured = min(MEASURED, jobs // 2)
    key_count = 10 if "few" in options() else jobs
    with new_store(kind) as url:
        await _fill(url, jobs, lambda number: f"key-{number % key_count}")
        async with DurableEngine(url, [work]) as engine:
            while (await engine._store.read([keys.under(keys.KEY_MARKERS, 1)])).rows[0]:  # noqa: ASYNC110
                await asyncio.sleep(0.1)
            has_tickets.set()
            began = perf_counter()
            for _ in range(measured):
                await runs.get()
            return measured / (perf_counter() - began)


async def shares(kind: str, jobs: int) -> float:
    """The largest difference from an even share, as a part of that."""
    runs: Counter[int] = Counter()
    has_finished = asyncio.Event()

    def work_of(engine: int) -> object:
        async def work(number: int) -> None:
            await asyncio.sleep(0.1)
            runs[engine] += 1
            if runs.total() == jobs:
                has_finished.set()

        return flow(work, max_concurrency=10)

    with new_store(kind) as url:
        async with AsyncExitStack() as stack:
            for engine in range(3):
                await stack.enter_async_context(DurableEngine(url, [work_of(engine)]))
            await _fill(url, jobs, lambda _: None)
            await has_finished.wait()
    return max(abs(runs[engine] * 3 / jobs - 1) for engine in range(3))


if __name__ == "__main__":
    serve(
        {
            f"{name}-{kind}": on_loop(partial(work, kind))
            for name, work in (("other-key", other_key), ("keys", with_keys), ("shares", shares))
            for kind in ("sqlite", "postgres")
        }
    )
