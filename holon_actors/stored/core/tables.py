"""Decides which rows of a key's `StoredDict`s its next write puts and deletes.

A *table* has the rows of one dict, under a random id, and the state has only a *link* to it. Rows
and link are in one write, so undo and conflicts need no rule of their own. A table that the stored
state no longer links is *dropped*.

A table may be in memory only, like the state that links it: that of a default, or of a dict that
has just become a `StoredDict`. It is written whole when that state is.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import islice
from typing import Any

from holon_actors.persistence.rows import entity_layouts, pack, unpack
from holon_actors.stored.core.rows import KeyRows

# One checkpoint changes at most so much. The mailbox waits while as much is unsent.
CHANGED_ENTRIES_MAX = 50_000
CHANGED_BYTES_MAX = 16 << 20

_DELETED_ROWS_MAX = 1_000  # One write deletes so many rows of a dropped table.


@dataclass(slots=True, eq=False)
class Table:
    """The rows of a `StoredDict` as of the last checkpoint. They outlive its actor."""

    id: int
    rows: dict[Any, bytes] = field(default_factory=dict)  # By the entry's key, in its order.
    checksums: set[int] = field(default_factory=set)  # Those of the hints in the loaded rows.
    error: Exception | None = None  # Why one of the keys cannot be read.


def get_number(row: bytes) -> int:
    """Return the position of a row in the order of its table."""
    number: int = unpack(row)[0]
    return number


class KeyTables:
    """The tables of one key, which starts with those that the store has.

    Attributes:
        linked: By id, the tables that the state of the last checkpoint links.
    """

    __slots__ = ("_stored", "linked")

    def __init__(self, stored: dict[int, Table]) -> None:
        self.linked = stored
        self._stored = stored  # The store has these after the next write.

    def link(self, linked: dict[int, Table]) -> None:
        """Note the tables that the state of a new checkpoint links."""
        self.linked = linked

    def change(self, rows: KeyRows, table: Table, changed: Mapping[int, bytes | None]) -> None:
        """Write the rows that have changed in a table, by their numbers. None deletes one."""
        if table.id in self._stored:
            _put(rows, table, changed.items())

    def store(self, rows: KeyRows, tables: dict[int, Table]) -> None:
        """Have the store keep just these tables, as the next write has a state that links them."""
        if tables is self._stored:
            return
        for table in tables.values():
            if table.id not in self._stored:
                _put(rows, table, ((get_number(row), row) for row in table.rows.values()))
        for table in self._stored.values():
            if table.id not in tables:
                _drop(rows, table)
        self._stored = tables


def _put(rows: KeyRows, table: Table, changed: Iterable[tuple[int, bytes | None]]) -> None:
    rows.put_entries(table.id, changed, CHANGED_ENTRIES_MAX, CHANGED_BYTES_MAX)


def _drop(rows: KeyRows, table: Table) -> None:
    if len(table.rows) <= _DELETED_ROWS_MAX:
        _put(rows, table, ((get_number(row), None) for row in table.rows.values()))
        return
    # The mark has the numbers at which the parts end, so their deletion reads no row.
    part_ends = islice(table.rows.values(), _DELETED_ROWS_MAX, None, _DELETED_ROWS_MAX)
    mark = entity_layouts.DROPPED_TABLES + rows.name.entries(table.id)
    rows.put(mark, pack(list(map(get_number, part_ends))))
    rows.note_garbage()
