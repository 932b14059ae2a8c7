"""Reads the events of an entity, and deletes a long history in writes of a limited size."""

from __future__ import annotations

from collections.abc import Sequence

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import Name, entity_layouts, keys, unpack
from holon_actors.storage.store import Range, Row, Write

__all__ = ["deletion_of_events", "read_events"]


async def read_events(
    connection: StoreConnection, name: Name, after: int, limit: int
) -> tuple[Sequence[Row], Sequence[Row]]:
    """Return the events behind a number, and the last one. Those that are being deleted are left
    out.
    """
    prefix = name.history
    last = keys.under(prefix, 1)._replace(reverse=True)
    while True:
        page = Range(prefix + keys.number(min(after + 1, 2**63)), keys.after(prefix), limit)
        snapshot = await connection.read([page, last, keys.only(name.deleted_history)])
        rows, last_rows, deleted = snapshot.rows
        if not deleted or (deleted_until := unpack(deleted[0].value)[2]) <= after:
            return rows, last_rows
        after = deleted_until


async def deletion_of_events(connection: StoreConnection, row: Row) -> Write:
    """Return the write that deletes the next events of a deleted history."""
    entity_type, key, last = unpack(row.value)[:3]
    prefix = Name(entity_type, key).history
    wanted = Range(prefix, prefix + keys.number(last + 1), entity_layouts.CLEARED_EVENTS_MAX)
    (events,) = (await connection.read([wanted])).rows
    value = row.value if len(events) == wanted.limit else None
    deletes = [each.key for each in events]
    return Write(row.key, row.stamp, connection.new_row_version(), value, deletes=deletes)
