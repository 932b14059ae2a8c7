"""SQL tables in memory, for a store that keeps its own rows elsewhere, as the simulated one does.

The statements are those of `sqlite_store.py`, so a table takes and refuses the same rows as in a
file. The guards of writes are not checked here: pass only writes whose guards hold.
"""

import sqlite3
import weakref
from collections.abc import Callable, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from typing import Any

from holon_actors.errors import ConfigError, RowRefused
from holon_actors.storage import sql_tables
from holon_actors.storage.sqlite_store import _CREATE, _SETTINGS, _Connection
from holon_actors.storage.store import ABSENT, Write, with_joined

# The database has none of the store's rows, so a guard that expects this one to be absent holds.
_NO_KEY = b""


class MemoryTables(_Connection):
    """The `TableQueries` of a database without a file. `get_stamp` has the stamps of the store."""

    def __init__(self, get_stamp: Callable[[bytes], int]) -> None:
        self._name = "the simulated store"
        self._get_stamp = get_stamp
        self._targets = sql_tables.Targets()
        self._maintain_at = None
        # Any thread may collect this object, and thereby close the database.
        self._db = sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)
        self._db.executescript(_SETTINGS + _CREATE)
        weakref.finalize(self, self._db.close)

    def put_rows(self, writes: Sequence[Write]) -> Sequence[bool | RowRefused]:
        """Store the table rows of some writes. Return True or the refusal for each write."""
        if not any(write.row or write.inserts for write in with_joined(writes)):
            return [True] * len(writes)
        try:
            return self._commit_in_halves([_keep_table_rows(write) for write in writes])
        finally:
            self._db.rollback()  # After a failure, a file's store would open a new connection.

    def alter_table(
        self, alteration: sql_tables.Alteration, guard: bytes, stamp: int
    ) -> str | None:
        """See `TableQueries`."""
        if self._get_stamp(guard) != stamp:
            return None
        return super().alter_table(alteration, _NO_KEY, ABSENT)

    def run_sql(self, script: str, parameters: Sequence[object]) -> list[tuple[Any, ...]]:
        """See `SimStore.sql`."""
        rows: list[tuple[Any, ...]] = []
        try:
            for statement in _split_statements(script):
                rows = self._db.execute(statement, parameters).fetchall()
            if self._db.in_transaction:
                raise ConfigError("sql: a transaction has to end in the call that begins it")
        finally:
            self._db.rollback()
        return rows

    def _write_lock(self, timeout_s: float) -> AbstractContextManager[None]:  # type: ignore[override]
        return nullcontext()


def _keep_table_rows(write: Write) -> Write:
    """Return a write that changes only the SQL tables, and whose guard always holds."""
    joined = tuple(map(_keep_table_rows, write.joined))
    return Write(
        _NO_KEY, ABSENT, write.stamp, None, row=write.row, joined=joined, inserts=write.inserts
    )


def _split_statements(script: str) -> Iterator[str]:
    """Yield the statements of a script. A semicolon in a text or in a trigger ends none."""
    statement = ""
    for piece in script.rstrip("; \t\n").split(";"):
        statement += piece + ";"
        if sqlite3.complete_statement(statement):
            yield statement
            statement = ""
    if statement:
        yield statement
