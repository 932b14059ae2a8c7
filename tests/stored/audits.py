"""Adds up the table of `ledgers.Purse` in PostgreSQL, as an accountant's query would."""

import asyncio
from collections import Counter
from contextlib import asynccontextmanager, suppress

import psycopg

BOOKS = "SELECT coalesce(sum(cents), 0), coalesce(sum(change_count), 0) FROM holon_state_purse"
POLL_S = 0.02


async def read_books(url):
    """Return the sum of all purses, and the number of their changes."""
    async with await psycopg.AsyncConnection.connect(url, autocommit=True) as connection:
        return await (await connection.execute(BOOKS)).fetchone()


@asynccontextmanager
async def auditing(url):
    """Yield how often each sum is read during the block. The server may be down at times."""
    sums = Counter()

    async def audit_until_disconnected():
        async with await psycopg.AsyncConnection.connect(url, autocommit=True) as connection:
            while True:
                cents, _ = await (await connection.execute(BOOKS)).fetchone()
                sums[cents] += 1
                await asyncio.sleep(POLL_S)

    async def audit():
        while True:
            with suppress(psycopg.OperationalError, psycopg.errors.UndefinedTable):
                await audit_until_disconnected()
            await asyncio.sleep(POLL_S)

    async with asyncio.TaskGroup() as tasks:
        task = tasks.create_task(audit())
        yield sums
        task.cancel()
