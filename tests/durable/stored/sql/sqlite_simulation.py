"""Puts a real SQLite file behind the store of a simulation, so that it has SQL tables.

The simulation keeps its delays and faults. Each operation then calls the blocking connection.
"""

import sqlite3

from holon_actors.storage import sqlite_store
from holon_actors.testing._loop.life import NODE


class SqliteRows:
    """Does the operations of a simulated store. `on_change` gets a node and its applied writes.

    A simulation opens no files, so create this before its run.
    """

    def __init__(self, path):
        self.on_change = lambda node, writes: None
        self.connection = sqlite_store._Connection(path, True, lambda: False)
        self.connection._db.execute("PRAGMA synchronous = OFF")
        self.user = sqlite3.connect(path, isolation_level=None)
        self.user.execute("PRAGMA synchronous = OFF")

    def serve(self, store):
        """Answer the operations of a simulated store."""
        self._store = store
        store.table.read = self.read
        store._commit = self._commit_and_report
        store.query = self.query
        store.branch = lambda: store

    def read(self, now, ranges, counted):
        return self.connection.read(ranges, counted)._replace(now=now)

    def commit(self, writes):
        applied = self.connection.commit(writes)
        # The simulation watches its table in memory, to wake the polls that it skips.
        assert self._store.table.commit(writes) == applied
        return applied

    def _commit_and_report(self, node, writes):
        applied = self.commit(writes)
        self.on_change(node, [write for write, held in zip(writes, applied, strict=True) if held])
        return applied

    async def query(self, run):
        node = NODE.get().node

        def run_and_report():
            result = run(self.connection)
            self.on_change(node, [])
            return result

        return await self._store._call("read", run_and_report)

    def close(self):
        self.user.close()
        self.connection.close()
