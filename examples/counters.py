"""Counters as keyed actors, which keep their totals when they move to another host.

holon node examples/counters.py --setup examples/counters.py:setup
"""

import sqlite3
from collections.abc import AsyncIterator
from contextlib import closing

from holon_actors import Actor, ActorSystem, handler


class Counter(Actor):
    def __init__(self, key: str, database: sqlite3.Connection) -> None:
        self.key = key
        self.database = database

    async def started(self) -> AsyncIterator[None]:
        row = self.database.execute("SELECT total FROM counts WHERE key = ?", [self.key]).fetchone()
        self.total: int = row[0] if row else 0
        yield
        self.database.execute("REPLACE INTO counts VALUES (?, ?)", [self.key, self.total])

    @handler
    def add(self, amount: int) -> int:
        self.total += amount
        return self.total

    @handler
    def locate(self) -> str:
        return self.system.name


async def setup(system: ActorSystem) -> AsyncIterator[None]:
    # SQLite stands in for a database that all hosts reach.
    with closing(sqlite3.connect("counts.db", isolation_level=None)) as database:
        database.execute("CREATE TABLE IF NOT EXISTS counts (key TEXT PRIMARY KEY, total INTEGER)")
        system.cluster.host(Counter, database)
        yield
