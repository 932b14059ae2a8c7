"""Deletes the jobs and rows whose retention has expired, and the jobs that are marked for that."""

from __future__ import annotations

import asyncio

from holon_actors.durable.client import Deletion, Unreadable
from holon_actors.durable.connection import Idle, StoreConnection
from holon_actors.durable.rows import job_id_of, keys, schedule_rows, time_of, unpack
from holon_actors.jobs import FINISHED
from holon_actors.storage.store import Range, Write

__all__ = ["delete_expired", "expired_range"]

_EXPIRED = 200  # in one call
_EVERY_S = 1.0


def expired_range(connection: StoreConnection, limit: int) -> Range:
    """Return the range of what has expired."""
    return keys.until(keys.EXPIRIES, connection.now(), limit)


async def delete_expired(connection: StoreConnection, unreadable: Unreadable) -> float | Idle:
    """Delete some jobs and rows that have expired. Returns the seconds until the next call."""
    snapshot = await connection.read([expired_range(connection, _EXPIRED)])
    (rows,) = snapshot.rows
    at = len(keys.EXPIRIES) + 8
    writes = [
        Write(row.key, row.stamp, connection.new_row_version(), None, deletes=[row.key[at + 1 :]])
        for row in rows
        if row.key[at : at + 1] == b"r"
    ]
    writes = [await _renewal(connection, unreadable, each.deletes[0]) or each for each in writes]
    applied = [connection.write(write) for write in writes]
    has_deleted = any(await asyncio.gather(*applied))
    heads = [keys.head(unpack(row.value)[0]) for row in rows if row.key[at : at + 1] == b"j"]
    jobs = [
        job
        for job in map(unreadable.job_of, await connection.get(heads))
        if job and job.head.expires_at is not None and job.head.expires_at <= snapshot.now + 1e-5
    ]
    if jobs:
        has_deleted |= any(await Deletion(connection, unreadable).delete(jobs))
    return 0.0 if len(rows) == _EXPIRED and has_deleted else Idle(_EVERY_S, timers=[keys.EXPIRIES])


async def _renewal(connection: StoreConnection, unreadable: Unreadable, key: bytes) -> Write | None:
    """Return the write that keeps the row of a deleted schedule, if its last job is unfinished."""
    if not key.startswith(schedule_rows.STORED):
        return None
    (row,) = await connection.get([key])
    match row and unpack(row.value):
        case [None, _, int(last), name]:
            wanted = keys.head(job_id_of(name, last))
            job = unreadable.job_of(*await connection.get([wanted]))
            if job is not None and job.head.status not in FINISHED:
                now = time_of(connection.now())
                return schedule_rows.reservation(name, row, now, connection.new_row_version(), last)
    return None
