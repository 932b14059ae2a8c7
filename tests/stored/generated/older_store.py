"""Gives the simulated store of 0.17.0 the tables, watchers and counts that later ones have.

Only a process that runs programs on that release uses this. Delete it once a newer one is the last.
"""

import sqlite3
from contextlib import nullcontext

from holon_actors.storage import sql_tables, sqlite_store
from holon_actors.storage.store import with_joined
from holon_actors.testing import SimStore, Simulation


def install_if_needed():
    if hasattr(SimStore, "watch"):
        return
    get_store = Simulation.store

    def get_extended_store(sim, *, sql=False):
        store = get_store(sim)
        if not hasattr(store, "watch"):
            _Extension(store, _Database() if sql else None)
        return store

    Simulation.store = get_extended_store


class _Database(sqlite_store._Connection):
    def __init__(self):
        self._name = ":memory:"
        self._maintain_at = 0
        self._targets = sql_tables.Targets()
        self._db = sqlite3.connect(":memory:", isolation_level=None)
        self._db.executescript(sqlite_store._CREATE)

    def _write_lock(self, timeout_s):
        return nullcontext()

    def run_sql(self, statements, *parameters):
        if statements.startswith("SELECT"):
            return self._db.execute(statements, parameters).fetchall()
        return self._db.executescript(statements).fetchall()


class _Extension:
    """Replaces methods of a store. The database has a copy of all rows, and decides each commit."""

    def __init__(self, store, database):
        self._store = store
        self._database = database
        self._watchers = []
        self._call = store._call
        self._apply = store._commit
        store._call = self._count_call
        store._commit = self._commit
        store.watch = self._watchers.append
        store.read_count = 0
        store.commit_count = 0
        if database is not None:
            store.sql = database.run_sql
            store.query = lambda run: self._count_call("read", lambda: run(database))
            store.branch = lambda: store

    async def _count_call(self, kind, run):
        if kind == "read":
            self._store.read_count += 1
            return await self._call(kind, run)
        self._store.commit_count += 1
        return sql_tables.check_outcomes(await self._call(kind, run))

    def _commit(self, node, writes):
        if self._database is None:
            outcomes = self._apply(node, writes)
        else:
            outcomes = self._database._commit_in_halves(writes)
        applied = [
            write for write, outcome in zip(writes, outcomes, strict=True) if outcome is True
        ]
        if self._database is not None:
            self._apply(node, applied)
        for watcher in self._watchers:
            watcher(node, with_joined(applied))
        return outcomes
