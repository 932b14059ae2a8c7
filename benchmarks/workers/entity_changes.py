"""Changes of entities per second or, with the option `bare`, commits of the driver alone.

entities-STORE-KEYS-CALLERS: each caller asks one of the keys to add to a counter, one ask after the
other. The size is the number of changes. The driver commits one row of 100 bytes at a time,
whatever the number of callers. Both sync each commit to disk. With `-order` behind the name, each
ask also brings an order that the state keeps, and the driver commits the JSON of one.
"""

import asyncio
import sqlite3
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from time import perf_counter
from typing import Any

from benchmarks.workers._orders import Order, new_order
from benchmarks.workers._serve import has_orders, on_loop, options, serve, warm_up_size
from benchmarks.workers.durable_steps import new_store
from holon_actors import Request, message
from holon_actors.durable import DurableEngine, Entity


@message
class Add(Request[int]):
    """Add to the count, and reply with the sum."""

    amount: int


@dataclass
class Count:
    """The state of a counter."""

    value: int = 0


class Counter(Entity[Count]):
    """Each ask changes it."""

    def receive(self, message: Add, sender: object) -> int:
        """Add."""
        self.state.value += message.amount
        return self.state.value


@message
class Place(Request[int]):
    """Count an order and keep it, and reply with the count."""

    order: Order


@dataclass
class Orders:
    """The state of a customer."""

    count: int = 0
    last: Order | None = None


class Customer(Entity[Orders]):
    """A counter that also keeps an order."""

    def receive(self, message: Add | Place, sender: object) -> int:
        """Count."""
        if isinstance(message, Place):
            self.state.last = message.order
            self.state.count += 1
        return self.state.count


async def _changes(engine: DurableEngine, keys: int, callers: int, changes: int) -> float:
    with_orders = has_orders()
    refs = [engine.ref(Customer if with_orders else Counter, str(key)) for key in range(keys)]
    each = max(changes // callers, 1)
    before = sum(await asyncio.gather(*(ref.ask(Add(0)) for ref in refs)))

    async def caller(number: int) -> None:
        for change in range(each):
            await refs[number % keys].ask(Place(new_order(change)) if with_orders else Add(1))

    began = perf_counter()
    await asyncio.gather(*map(caller, range(callers)))
    seconds = perf_counter() - began
    assert sum([await ref.ask(Add(0)) for ref in refs]) == before + each * callers
    return each * callers / seconds


def _bare_commits(url: str, commits: int) -> float:
    database: Any
    if url.startswith("sqlite"):
        database = sqlite3.connect(url.removeprefix("sqlite:///"), isolation_level=None)
        database.execute("PRAGMA synchronous = FULL")
        database.execute("PRAGMA fullfsync = ON")
        database.execute("CREATE TABLE bare (k TEXT PRIMARY KEY, v BLOB) WITHOUT ROWID")
        insert = "INSERT INTO bare VALUES (?, ?)"
    else:
        import psycopg

        database = psycopg.connect(url, autocommit=True)
        database.execute("CREATE TABLE bare (k TEXT PRIMARY KEY, v BYTEA)")
        insert = "INSERT INTO bare VALUES (%s, %s)"
    with_orders = has_orders()
    with closing(database):
        for first, count in ((0, warm_up_size(commits)), (10**8, commits)):
            began = perf_counter()
            for number in range(first, first + count):
                row = new_order(number).model_dump_json().encode() if with_orders else b"x" * 100
                database.execute(insert, (f"{number:09}", row))
        return commits / (perf_counter() - began)


async def throughput(kind: str, keys: int, callers: int, changes: int) -> float:
    """Changes per second."""
    with new_store(kind) as url:
        if "bare" in options():
            return _bare_commits(url, changes)
        async with DurableEngine(url, entities=[Counter, Customer]) as engine:
            await _changes(engine, keys, callers, warm_up_size(changes))
            return await _changes(engine, keys, callers, changes)


if __name__ == "__main__":
    serve(
        {
            f"entities-{kind}-{keys}-{callers}": on_loop(partial(throughput, kind, keys, callers))
            for kind in ("sqlite", "postgres")
            for keys, callers in ((1, 1), (64, 64), (1, 64))
        }
    )
