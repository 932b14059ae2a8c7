"""One process of `benchmarks.fleet_postgres`: SYSTEM COMMAND URL EVENTS JOBS.

A worker appends a byte to the file EVENTS when it is ready, has run a job, or has lost a write.
"""

import asyncio
import random
import sys
from pathlib import Path
from typing import Any

SLOTS = 4  # of each worker, so that two cores can run 32 workers
READY, DONE, FAILED = b"r", b"d", b"f"


def note(event: bytes) -> None:
    with Path(sys.argv[4]).open("ab") as events:
        events.write(event)


async def work(number: int) -> None:
    await asyncio.sleep(random.Random(number).uniform(0.5, 1.5))
    note(DONE)


async def holon(command: str, url: str, jobs: int) -> None:
    from holon_actors import flow
    from holon_actors.durable import DurableEngine
    from holon_actors.storage.postgres_store import PostgresStore

    async def counting_commit(store: Any, writes: Any) -> Any:
        applied = await commit(store, writes)
        if lost := len(applied) - sum(applied):
            note(FAILED * lost)
        return applied

    if command == "work":
        commit = PostgresStore.commit
        PostgresStore.commit = counting_commit  # type: ignore[method-assign,assignment]
        async with DurableEngine(url, [flow(work, name="work")], max_concurrency=SLOTS):
            note(READY)
            await asyncio.Future()
    async with DurableEngine(url) as client:
        if command == "submit":
            await client.submit_many("work", range(jobs))


async def pgqueuer(command: str, url: str, jobs: int) -> None:
    import asyncpg
    from pgqueuer import AsyncpgDriver, Job, PgQueuer, Queries

    async def run(job: Job) -> None:
        await work(int(job.payload))

    driver = AsyncpgDriver(await asyncpg.connect(url))
    if command == "install":
        await Queries(driver).install()
    elif command == "submit":
        payloads = [str(number).encode() for number in range(jobs)]
        await Queries(driver).enqueue(["work"] * jobs, payloads, [0] * jobs)
    else:
        queuer = PgQueuer(driver)
        queuer.entrypoint("work")(run)
        note(READY)
        await queuer.run(batch_size=SLOTS // 2, max_concurrent_tasks=SLOTS)  # its largest batch


if __name__ == "__main__":
    arguments = sys.argv[2], sys.argv[3], int(sys.argv[5])
    if sys.argv[1] == "holon":
        asyncio.run(holon(*arguments))
    else:
        import uvloop

        uvloop.run(pgqueuer(*arguments))
