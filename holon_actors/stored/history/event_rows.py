"""Reads the events of an entity, and deletes the rows that entities no longer need.

An entity's *history* is the events that it has emitted, numbered from 1. Four kinds of rows are
deleted in the background: the long histories of deleted entities, the large `StoredDict`s that
stored actors have dropped, the ids of messages after their retention, and *marks*. A mark records
that an ask without an id was applied, and is needed only while its caller may retry.
"""

import asyncio
from collections.abc import Sequence

from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Name, entity_layouts, keys, pack, unpack
from holon_actors.storage.store import Range, Row, Write

# The expired rows of each kind that one call of `delete_expired` reads.
_EXPIRED_PAGE = 500


async def read_events(
    connection: StoreConnection, name: Name, after: int, limit: int
) -> Sequence[Row]:
    """Return up to `limit` events with numbers above `after`. Events that are being deleted are
    left out.
    """
    prefix = name.history
    while True:
        page = Range(prefix + keys.number(min(after + 1, 2**63)), keys.after(prefix), limit)
        snapshot = await connection.read([page, keys.only(name.deleted_history)])
        rows, deleted = snapshot.rows
        if not deleted:
            return rows
        _, _, deleted_until, *_ = unpack(deleted[0].value)
        if deleted_until <= after:
            return rows
        after = deleted_until


async def deletion_of_events(connection: StoreConnection, row: Row) -> Write:
    """Return the write that deletes the next events of a deleted history."""
    entity_type, key, last_number = unpack(row.value)[:3]
    prefix = Name(entity_type, key).history
    page = Range(prefix, prefix + keys.number(last_number + 1), entity_layouts.CLEARED_EVENTS_MAX)
    (events,) = (await connection.read([page])).rows
    # The row that announces the deletion stays as long as more events may follow.
    value = row.value if len(events) == page.limit else None
    deletes = [event.key for event in events]
    return Write(row.key, row.stamp, connection.new_row_version(), value, deletes=deletes)


def _plan_deletion_of_entries(connection: StoreConnection, row: Row) -> Write:
    """Return the write that deletes the next part of a dropped table. `row` lists their ends."""
    prefix = row.key.removeprefix(entity_layouts.DROPPED_TABLES)
    part_ends = unpack(row.value)[0]
    end = prefix + keys.number(part_ends[0]) if part_ends else keys.after(prefix)
    value = pack(part_ends[1:]) if part_ends else None
    return Write(row.key, row.stamp, connection.new_row_version(), value, clears=[(prefix, end)])


async def delete_expired(connection: StoreConnection, retention_s: float) -> bool:
    """Delete some expired ids and marks, and removed events and entries. Return True if more may
    be left.
    """
    now = connection.now()
    timers = [entity_layouts.MARKS, entity_layouts.ID_EXPIRIES]
    ranges = [keys.until(prefix, now, _EXPIRED_PAGE) for prefix in timers]
    ranges.append(keys.under(entity_layouts.DELETED_HISTORIES, 1))
    ranges.append(keys.under(entity_layouts.DROPPED_TABLES, 1))
    marks, ids, histories, tables = (await connection.read(ranges)).rows
    writes = await _expiry_of_ids(connection, ids, now + max(retention_s, 1))
    if marks:
        writes.append(await _expiry_of_marks(connection, marks[-1], ranges[0].end))
    for row in histories:
        writes.append(await deletion_of_events(connection, row))
    writes += [_plan_deletion_of_entries(connection, row) for row in tables]
    await asyncio.gather(*(connection.write(write) for write in writes))
    return bool(histories or tables) or _EXPIRED_PAGE in (len(marks), len(ids))


async def _expiry_of_marks(connection: StoreConnection, first: Row, end: bytes) -> Write:
    """Return the write that deletes the expired marks: all up to `first`, and many after it."""
    further = Range(first.key, end, 10 * _EXPIRED_PAGE)
    (rows,) = (await connection.read([further])).rows
    last = rows[-1] if rows else first
    clear = (entity_layouts.MARKS, last.key)
    return Write(last.key, last.stamp, connection.new_row_version(), None, clears=[clear])


async def _expiry_of_ids(
    connection: StoreConnection, rows: Sequence[Row], again_at: float
) -> list[Write]:
    """Return the writes that delete expired ids. An id that a job has used stays as long as that
    job does, so its expiry is put off until `again_at`.
    """
    jobs = [unpack(row.value)[0] for row in rows]
    job_ids = [job for job in dict.fromkeys(jobs) if job is not None]
    heads = await connection.get([keys.head(job) for job in job_ids])
    retained = {job for job, head in zip(job_ids, heads, strict=True) if head is not None}
    writes = []
    for row, job in zip(rows, jobs, strict=True):
        key = row.key[9:]  # The key of the id follows a prefix of 1 byte and a time of 8.
        puts = []
        deletes = []
        if job in retained:
            puts.append((entity_layouts.id_expiry(key, again_at), pack(job)))
        else:
            deletes.append(key)
        writes.append(Write(row.key, row.stamp, connection.new_row_version(), None, puts, deletes))
    return writes
