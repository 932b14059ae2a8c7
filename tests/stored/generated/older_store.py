"""Gives the simulated store of 0.17.0 the tables, watchers and counts that later ones have.

Only a process that runs programs on that release uses this. Delete it once a newer one is the last.
"""

import sqlite3
from contextlib import nullcontext
from itertools import compress

from holon_actors.storage import sql_tables, sqlite_store
from holon_actors.storage.store import with_joined
from holon_actors.testing import SimStore, Simulation
from tests.stored.generated import databases


def install_if_needed():
    if hasattr(SimStore, "watch"):
        return
    get_store = Simulation.store

    def get_extended_store(sim, *, sql=False):
        store = get_store(sim)
        if not hasattr(store, "watch"):
            _add_watchers_and_counts(store)
            if sql:
                database = _Database()
                databases.attach(store, database, database.run_sql)
        return store

    Simulation.store = get_extended_store


def _add_watchers_and_counts(store):
    call = store._call
    commit = store._commit
    watchers = []

    def count_and_call(kind, run):
        if kind == "read":
            store.read_count += 1
        else:
            store.commit_count += 1
        return call(kind, run)

    def commit_and_report(node, writes):
        is_applied = commit(node, writes)
        for watcher in watchers:
            watcher(node, with_joined(compress(writes, is_applied)))
        return is_applied

    store._call = count_and_call
    store._commit = commit_and_report
    store.watch = watchers.append
    store.read_count = 0
    store.commit_count = 0


class _Database(sqlite_store._Connection):
    def __init__(self):
        self._name = ":memory:"
        self._maintain_at = 0
        self._targets = sql_tables.Targets()
        self._db = sqlite3.connect(":memory:", isolation_level=None)
        self._db.executescript(sqlite_store._CREATE)

    def _write_lock(self, timeout_s):
        return nullcontext()

    def run_sql(self, statements):
        if statements.startswith("SELECT"):
            return self._db.execute(statements).fetchall()
        return self._db.executescript(statements).fetchall()
