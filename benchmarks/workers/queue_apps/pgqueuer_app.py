"""PgQueuer: a worker with asyncpg and uvloop, and a sync client with psycopg."""

import asyncio
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any

from pgqueuer import AsyncpgDriver, Job, PgQueuer, Queries
from pgqueuer.db import SyncPsycopgDriver
from pgqueuer.queries import SyncQueries

from benchmarks.workers.queue_apps import job


@asynccontextmanager
async def _connected() -> AsyncIterator[AsyncpgDriver]:
    import asyncpg

    connection = await asyncpg.connect(job.URL)
    try:
        yield AsyncpgDriver(connection)
    finally:
        await connection.close()


@asynccontextmanager
async def worker() -> AsyncIterator[PgQueuer]:
    async def run(queued: Job) -> None:
        job.run_bytes(queued.payload)

    async with _connected() as driver:
        queuer = PgQueuer(driver)
        for name in job.NAMES:
            queuer.entrypoint(name)(run)
        yield queuer


def install() -> None:
    async def create_tables() -> None:
        async with _connected() as driver:
            await Queries(driver).install()

    asyncio.run(create_tables())


def worker_commands(processes: int) -> list[list[str]]:
    return processes * [[sys.executable, "-m", __name__]]


class Client:
    def __init__(self) -> None:
        import psycopg

        self._connection = psycopg.connect(job.URL, autocommit=True)
        self._queries = SyncQueries(SyncPsycopgDriver(self._connection))
        self._runner = asyncio.Runner()
        self._opened = AsyncExitStack()
        self._watcher: Any = None

    def submit(self, number: int) -> Any:
        return self._queries.enqueue("job", job.bytes_of(number))[0]

    def submit_many(self, numbers: range) -> None:
        payloads = [job.bytes_of(number) for number in numbers]
        self._queries.enqueue(["job"] * len(payloads), payloads, [0] * len(payloads))

    def execute(self, number: int) -> None:
        assert self._runner.run(self._final_status(self.submit(number))) == "successful"

    async def _final_status(self, job_id: Any) -> Any:
        if self._watcher is None:
            from pgqueuer.core.completion import CompletionWatcher

            driver = await self._opened.enter_async_context(_connected())
            watcher = CompletionWatcher(driver, queries=Queries(driver))
            self._watcher = await self._opened.enter_async_context(watcher)
        return await self._watcher.wait_for(job_id)

    def has_finished(self, jobs: int) -> bool:
        return self._connection.execute("SELECT 1 FROM pgqueuer LIMIT 1").fetchone() is None

    def close(self) -> None:
        with self._connection, self._runner:
            self._runner.run(self._opened.aclose())


if __name__ == "__main__":
    import pgqueuer
    import uvloop

    uvloop.run(pgqueuer.run(worker))
