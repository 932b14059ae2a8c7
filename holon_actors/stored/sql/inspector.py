"""Finds the facts about the table of a class, and whether some code can keep it. It only reads."""

from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from holon_transports.errors import CodecError

from holon_actors.actors.keyed.store_hosts import format_entry
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import entity_layouts, keys
from holon_actors.storage.sql_tables import COMPLETE, SqlStore, TableQueries
from holon_actors.storage.store import ABSENT, Layout, TableRow
from holon_actors.stored.hosting.roster_rows import decode_entries
from holon_actors.stored.sql import status as rules
from holon_actors.stored.sql.columns import Columns
from holon_actors.stored.sql.status import KEY, Code, Facts, Status
from holon_actors.stored.sql.stored_rows import StoredRow, StoredRows
from holon_actors.stored.states.baseline import Baseline
from holon_actors.stored.states.codec import StateCodec

_COMPARISONS_MAX = 20  # A key that changes during so many comparisons is left out.


class Look(NamedTuple):
    """The facts, with the status as the store has it and as it follows from them."""

    facts: Facts
    stored: Status | None
    stamp: int
    status: Status
    code: Code
    columns: Columns


class Inspector:
    """Looks at the table of one class. `store` runs the queries. Raises the errors of `Store`."""

    def __init__(
        self, connection: StoreConnection, store: SqlStore, codec: StateCodec, baseline: Baseline
    ) -> None:
        self._connection = connection
        self._store = store
        self._codec = codec
        self._baseline = baseline
        self._columns = Columns(codec, codec.cls._holon_columns)
        self.key = keys.TABLE_STATUSES + keys.text(self._columns.table_name)
        self._stamp: int | None = None  # That of the status, at the last read.
        self._kept_paths: dict[str, tuple[str, ...]] = {}
        self._compared: dict[tuple[str, ...], str | None] = {}  # The results, by their columns.

    async def look(self) -> Look:
        """Return what the store has. The catalog is read between two reads of the same status."""
        name = self._columns.table_name
        owner = self._codec.name
        ranges = [
            keys.only(self.key),
            keys.only(self._baseline.old_key),
            keys.under(keys.HOST_ENTRIES),
        ]
        first_head = entity_layouts.select_heads(owner, "", None)._replace(limit=1)
        while True:
            stamp_before = self._stamp
            tables = await self._store.query(lambda queries: queries.find_tables(name))
            snapshot = await self._connection.read(ranges, [first_head])
            status_rows, old_baselines, entry_rows = snapshot.rows
            self._stamp = status_rows[0].stamp if status_rows else ABSENT
            if self._stamp == stamp_before:
                break
        stored = Status.of(status_rows[0].value) if status_rows else None
        entries = [
            entry for entry, _ in decode_entries(entry_rows).values() if owner in entry.names
        ]
        facts = Facts(
            name,
            tables,
            hosts={entry.number: format_entry(entry) for entry in entries},
            has_old_release=bool(old_baselines) or not all(entry.store_detail for entry in entries),
            has_keys=snapshot.counts[0] > 0,
            has_unknown_rows=False,
        )
        status = stored or Status(owner)
        if status.owner == owner:
            status = rules.follow_table(status, facts)
        table = facts.table
        if table is not None and table.is_writable and facts.is_unused and KEY not in status.done:
            has_rows = await self._store.query(lambda queries: queries.has_table_rows(table.name))
            facts = facts._replace(has_unknown_rows=has_rows)
        columns = self._keep_columns(status)
        code = Code(owner, self._codec.version, columns.declared, columns.usable, columns.unusable)
        return Look(facts, stored, self._stamp, status, code, columns)

    def _keep_columns(self, status: Status) -> Columns:
        kept = status.done if status.owner == self._codec.name else {}
        paths = {name: column.path for name, column in kept.items()}
        if paths != self._kept_paths:
            self._columns = Columns(self._codec, self._codec.cls._holon_columns, kept)
            self._kept_paths = paths
            self._compared = {}
        return self._columns

    def open_rows(self, columns: Columns) -> StoredRows:
        """Return what reads the rows of the stored states."""
        return StoredRows(self._connection, self._codec, self._baseline, columns)

    async def find_refusal(self, look: Look, registration: int | None = None) -> str | None:
        """Return why this code cannot keep the table, with the cure, or else None.

        Before a host enters the status with its registration, that may take a read of all states.
        """
        refusal = rules.find_refusal(look.status, look.facts, look.code)
        unchecked = tuple(rules.list_unchecked(look.status, look.code))
        if refusal is not None or not unchecked or registration in look.status.hosts:
            self._compared = {}
            return refusal
        if unchecked not in self._compared:
            self._compared[unchecked] = await self._compare(look, unchecked)
        return self._compared[unchecked]

    async def _compare(self, look: Look, names: Sequence[str]) -> str | None:
        """Return the refusal if this code gives a state other values than some columns have."""
        compared = Columns(self._codec, (), {name: look.status.columns[name] for name in names})
        stored_rows = self.open_rows(compared)
        async for page in stored_rows.read_pages(None):
            heads = list(page)
            for _ in range(_COMPARISONS_MAX):
                rows = await stored_rows.make_rows(heads)
                differences = await self._find_differences(compared, rows)
                # The state and the row may be of different moments, unless the head has stayed.
                heads = await stored_rows.read_heads([row.key for row, _ in differences])
                for row, problem in differences:
                    if row.head in heads:
                        cause = f"as this code loads the key {row.key!r} in another way"
                        return f"{problem}, {cause}: drop that column"
                if not heads:
                    break
        return None

    async def _find_differences(
        self, columns: Columns, rows: Sequence[StoredRow]
    ) -> list[tuple[StoredRow, str]]:
        differences = [(row, str(row.error)) for row in rows if isinstance(row.error, CodecError)]
        readable = [row for row in rows if row.error is None]
        if not readable:
            return differences
        for index, column in enumerate(columns.types):
            layout = Layout(columns.table_name, (column,), 0)
            given = [TableRow(layout, row.key, row.values[index : index + 1]) for row in readable]
            differing = await self._store.query(partial(_list_differing, given))
            problem = f"the column {column[0]} of {COMPLETE}{columns.table_name} would be wrong"
            differences += [(readable[position], problem) for position in differing]
        return differences


def _list_differing(rows: Sequence[TableRow], queries: TableQueries) -> list[int]:
    return queries.list_differing(rows)
