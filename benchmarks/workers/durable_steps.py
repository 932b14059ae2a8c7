"""Durable steps per second, with Holon or, with the option `dbos`, with DBOS.

durable-STORE-N: N callers each run one job after the other. A job has ten steps that do nothing,
and the size is the number of steps. Both systems sync each commit to disk, and SQLite uses WAL for
both. With the option `sync`, DBOS runs plain functions in threads. With `-order` behind the name,
each step takes an order and returns the next.
"""

import asyncio
import sqlite3
import tempfile
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager, closing, contextmanager
from functools import partial
from time import perf_counter
from typing import Any

from benchmarks.workers._orders import Order, new_order
from benchmarks.workers._serve import has_orders, on_loop, options, serve, warm_up_size

STEPS = 10

RunJob = Callable[[], Awaitable[Any]]


def _value_of(number: int) -> Any:
    """Return what a step gets after `number` steps."""
    return new_order(number) if has_orders() else number


def _next(value: Any) -> Any:
    """Return the result of a step."""
    return new_order(value.number + 1) if isinstance(value, Order) else value + 1


@contextmanager
def new_store(kind: str) -> Iterator[str]:
    """The URL of an empty database."""
    if kind == "postgres":
        from tests.support.services.postgres import running_postgres

        with running_postgres() as server:
            yield server.new_database()
        return
    with tempfile.TemporaryDirectory() as directory:
        with closing(sqlite3.connect(f"{directory}/store.db")) as database:
            database.execute("PRAGMA journal_mode = WAL")  # the file keeps the setting
        yield f"sqlite:///{directory}/store.db"


@asynccontextmanager
async def _holon(url: str) -> AsyncIterator[RunJob]:
    from holon_actors import flow
    from holon_actors.durable import DurableEngine

    hint: Any = Order if has_orders() else int

    @flow
    async def add(value: hint) -> hint:
        return _next(value)

    @flow(durable=True)
    async def steps(value: hint) -> hint:
        for _ in range(STEPS):
            value = await add(value)
        return value

    async with DurableEngine(url, flows=[steps]) as engine:
        yield partial(engine.execute, steps, _value_of(0))


@asynccontextmanager
async def _dbos(url: str) -> AsyncIterator[RunJob]:
    from dbos import DBOS

    settings: Any = {"name": "bench", "system_database_url": url, "log_level": "ERROR"}
    DBOS(config=settings | {"run_admin_server": False, "enable_otlp": False})

    async def add(value: Any) -> Any:
        return _next(value)

    def add_sync(value: Any) -> Any:
        return _next(value)

    step, step_sync = DBOS.step()(add), DBOS.step()(add_sync)

    async def steps(value: Any) -> Any:
        for _ in range(STEPS):
            value = await step(value)
        return value

    def steps_sync(value: Any) -> Any:
        for _ in range(STEPS):
            value = step_sync(value)
        return value

    job, job_sync = DBOS.workflow()(steps), DBOS.workflow()(steps_sync)
    with ThreadPoolExecutor(64) as threads:
        in_thread = partial(asyncio.get_running_loop().run_in_executor, threads)
        await in_thread(DBOS.launch)
        first = _value_of(0)
        yield partial(in_thread, job_sync, first) if "sync" in options() else partial(job, first)


async def _run_jobs(run_job: RunJob, callers: int, steps: int) -> float:
    each = max(steps // STEPS // callers, 1)

    async def caller() -> None:
        for _ in range(each):
            last = await run_job()
            assert getattr(last, "number", last) == STEPS

    began = perf_counter()
    await asyncio.gather(*(caller() for _ in range(callers)))
    return each * callers * STEPS / (perf_counter() - began)


async def throughput(kind: str, callers: int, steps: int) -> float:
    """Steps per second."""
    with new_store(kind) as url:
        async with (_dbos if "dbos" in options() else _holon)(url) as run_job:
            await _run_jobs(run_job, 1, min(warm_up_size(steps), 200))
            return await _run_jobs(run_job, callers, steps)


if __name__ == "__main__":
    serve(
        {
            f"durable-{kind}-{callers}": on_loop(partial(throughput, kind, callers))
            for kind in ("sqlite", "postgres")
            for callers in (1, 64)
        }
    )
