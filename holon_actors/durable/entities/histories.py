"""Reads the events of an entity, and deletes the rows that entities no longer need."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence

from holon_actors.durable.connection import Idle, StoreConnection
from holon_actors.durable.rows import Name, entity_layouts, keys, pack, unpack
from holon_actors.storage.store import Range, Row, Write

_EXPIRED = 500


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


async def delete_expired(
    connection: StoreConnection, retention_s: float, is_first: Callable[[], bool]
) -> float | Idle:
    """Delete expired ids, and the histories of deleted entities. Returns the seconds until the
    next call. Only the first of the entity hosts does that.
    """
    if not is_first():
        return Idle(1.0)
    now = connection.now()
    timers = [entity_layouts.MARKS, entity_layouts.ID_EXPIRIES]
    ranges = [keys.until(each, now, _EXPIRED) for each in timers]
    ranges.append(keys.under(entity_layouts.DELETED_HISTORIES, 1))
    marks, ids, histories = (await connection.read(ranges)).rows
    writes = await _expiry_of_ids(connection, ids, now + max(retention_s, 1))
    if marks:
        writes.append(await _expiry_of_marks(connection, marks[-1], ranges[0].end))
    for row in histories:
        writes.append(await deletion_of_events(connection, row))
    await asyncio.gather(*(connection.write(write) for write in writes))
    has_more = histories or _EXPIRED in (len(marks), len(ids))
    return 0.0 if has_more else Idle(1.0, timers=timers)


async def _expiry_of_marks(connection: StoreConnection, first: Row, end: bytes) -> Write:
    further = Range(first.key, end, 10 * _EXPIRED)
    (rows,) = (await connection.read([further])).rows
    last = rows[-1] if rows else first
    clear = (entity_layouts.MARKS, last.key)
    return Write(last.key, last.stamp, connection.new_row_version(), None, clears=[clear])


async def _expiry_of_ids(
    connection: StoreConnection, rows: Sequence[Row], again_at: float
) -> list[Write]:
    """An id of a job stays as long as that job does."""
    jobs = [unpack(row.value)[0] for row in rows]
    wanted = [job for job in dict.fromkeys(jobs) if job is not None]
    heads = await connection.get([keys.head(job) for job in wanted])
    retained = {job for job, head in zip(wanted, heads, strict=True) if head is not None}
    writes = []
    for row, job in zip(rows, jobs, strict=True):
        key = row.key[9:]
        later = entity_layouts.id_expiry(key, again_at)
        puts, deletes = ([(later, pack(job))], []) if job in retained else ([], [key])
        writes.append(Write(row.key, row.stamp, connection.new_row_version(), None, puts, deletes))
    return writes
