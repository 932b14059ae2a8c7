"""Real stores with a million jobs. The long tests run in `make soak`, and print their figures."""

# ruff: noqa: T201

from __future__ import annotations

import asyncio
import sqlite3
import time
from contextlib import closing
from functools import partial
from statistics import median

import psutil
import psycopg
import pytest

from holon_actors import flow
from holon_actors.durable import DurableEngine
from holon_actors.storage.addresses import store_at
from tests.durable.test_scale import EVERYTHING, add, row_count, ten_steps
from tests.support.soak import SOAK
from tests.support.waiting import until

pytestmark = pytest.mark.system
takes_minutes = pytest.mark.skipif(not SOAK, reason="takes minutes")

MODEL = "<number>"  # as long as the ids of the copies
MILLION = 1_000_000
SPREAD = 2**32 // MILLION  # so that the random ids of new jobs lie between those of the copies
_COPY_SQLITE = f"""
WITH RECURSIVE numbers (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM numbers WHERE n < :last)
INSERT INTO holon_rows
SELECT CAST(:k0 || id || :k1 AS BLOB), 1, coalesce(CAST(:v0 || id || :v1 AS BLOB), :v0)
FROM (SELECT printf('%08x', n * {SPREAD}) AS id FROM numbers)
"""
_COPY_POSTGRES = f"""
INSERT INTO holon_rows
SELECT %(k0)s::bytea || id || %(k1)s, 1, coalesce(%(v0)s::bytea || id || %(v1)s::bytea, %(v0)s)
FROM generate_series(1::bigint, %(last)s) AS n,
    convert_to(lpad(to_hex(n * {SPREAD}), 8, '0'), 'UTF8') AS id
"""


def copy_job(address, rows, count):
    """Insert the rows of the job MODEL again, under `count` other ids."""
    is_postgres = address.startswith("postgresql://")
    with closing((psycopg if is_postgres else sqlite3).connect(address)) as database:
        for row in rows:
            k0, k1 = row.key.split(MODEL.encode())
            v0, v1 = [*row.value.split(MODEL.encode()), None][:2]
            parts = {"last": count, "k0": k0, "k1": k1, "v0": v0, "v1": v1}
            database.execute(_COPY_POSTGRES if is_postgres else _COPY_SQLITE, parts)
            database.commit()


def cpu_s():
    """Return the CPU time of this process, and of the server's processes that work for it."""
    servers = psutil.Process().children(recursive=True)
    ours = (each for each in servers if "127.0.0.1(" in " ".join(each.cmdline()))
    return time.process_time() + sum(sum(each.cpu_times()[:2]) for each in ours)


async def cpu_ms(works, times):
    """Return the CPU time of one call of each work: the median of nine rounds. They take turns, so
    that other load on the machine affects all alike.
    """
    rounds = [[] for _ in works]
    for _ in range(9):
        for work, found in zip(works, rounds, strict=True):
            began = cpu_s()
            for _ in range(times):
                await work()
            found.append((cpu_s() - began) * 1000 / times)
    return [round(median(each), 2) for each in rounds]


async def fill(address, count):
    async with DurableEngine(address, [add]) as engine:
        await engine.execute(add, 1, id=MODEL)
    with closing(store_at(address)) as store:
        (rows,) = (await store.read([EVERYTHING])).rows
    rows_of_job = [row for row in rows if MODEL.encode() in row.key]
    await asyncio.to_thread(copy_job, address, rows_of_job, count - 1)


async def test_the_copies_of_a_job_are_jobs(store_url):
    await fill(store_url, 3)
    async with DurableEngine(store_url) as engine:
        assert [job.status for job in await engine.jobs()] == ["done"] * 3


@takes_minutes
async def test_a_step_and_a_page_take_as_long_with_a_million_jobs_as_with_a_thousand(
    store_url, request
):
    small_url = f"{store_url}.small"
    if store_url.startswith("postgresql://"):
        small_url = request.getfixturevalue("postgres").new_database()
    await fill(small_url, 1_000)
    await fill(store_url, MILLION)
    async with (
        DurableEngine(small_url, [ten_steps]) as small,
        DurableEngine(store_url, [ten_steps]) as large,
    ):
        jobs = await cpu_ms([partial(each.execute, ten_steps, 0) for each in (small, large)], 20)
        pages = await cpu_ms([partial(each.jobs, 100) for each in (small, large)], 50)
    print(f"CPU ms, small and large store: a job of ten steps {jobs}, a page of 100 jobs {pages}")
    assert jobs[1] < 2 * jobs[0]
    assert pages[1] < 2 * pages[0]


@takes_minutes
async def test_retention_returns_the_space_of_a_sqlite_store_while_the_engine_runs(tmp_path):
    @flow
    async def report(size: int) -> bytes:
        return bytes(size)

    def size():
        return sum(each.stat().st_size for each in tmp_path.iterdir())

    path, largest = tmp_path / "store.db", 0
    async with DurableEngine(path, [report], retention="20s") as engine:
        for _ in range(20):
            await asyncio.gather(*(engine.execute(report, 50_000) for _ in range(100)))
            largest = max(largest, size())
        await until(lambda: size() < largest / 10 and path.stat().st_size < 2**20, 300)
        print(f"{largest:,} bytes, then {size():,}, with {await row_count(engine._store)} rows")
