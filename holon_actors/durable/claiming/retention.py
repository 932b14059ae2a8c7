"""Deletes the jobs and rows whose retention is over. The engines of a store share that work."""

import asyncio

from holon_actors.durable.claiming.fleet import Fleet
from holon_actors.durable.client import Deletion, Unreadable
from holon_actors.jobs import FINISHED
from holon_actors.persistence.connection import Idle, StoreConnection
from holon_actors.persistence.rows import job_id_of, keys, schedule_rows, time_of, unpack
from holon_actors.storage.store import Range, Write

_EXPIRED = 200  # One call of `delete_expired` handles at most this many rows.
_EVERY_S = 1.0  # The interval of `delete_expired`.
_AGE_S = 5.0  # What has expired is left to each engine for this long, the newest one first.


def expired_range(connection: StoreConnection, fleet: Fleet, limit: int) -> Range:
    """Return this engine's range of the expiry rows that are due.

    A row passes from one engine to the next as it ages, so that they share the work when there is
    much. The oldest engine takes all the rest.
    """
    newer_count = fleet.peers.newer_than(fleet.engine_id)
    until = connection.now() - newer_count * _AGE_S
    expired = keys.until(keys.EXPIRIES, until, limit)
    older_leases = fleet.peers.leases[: -newer_count - 1]
    is_oldest = all(lease.until <= connection.now() for lease in older_leases)
    start = keys.EXPIRIES + keys.time(until - _AGE_S)
    return expired if is_oldest else expired._replace(start=start)


async def delete_expired(
    connection: StoreConnection, unreadable: Unreadable, fleet: Fleet
) -> float | Idle:
    """Delete some jobs and rows that have expired. Returns the seconds until the next call."""
    snapshot = await connection.read([expired_range(connection, fleet, _EXPIRED)])
    (rows,) = snapshot.rows
    # After its time, the key of an expiry row has "j" for a job, or "r" and the key of any row.
    kind_at = len(keys.EXPIRIES) + 8
    deletions = []
    job_expiries = []
    for row in rows:
        kind = row.key[kind_at : kind_at + 1]
        if kind == b"r":
            expired_key = row.key[kind_at + 1 :]
            row_version = connection.new_row_version()
            deletions.append(Write(row.key, row.stamp, row_version, None, deletes=[expired_key]))
        elif kind == b"j":
            job_expiries.append(row)

    writes = []
    for deletion in deletions:
        renewal = await _renewal(connection, unreadable, deletion.deletes[0])
        writes.append(renewal or deletion)
    applied = [connection.write(write) for write in writes]
    has_deleted = any(await asyncio.gather(*applied))

    heads = await connection.get([keys.head(unpack(row.value)[0]) for row in job_expiries])
    jobs = []
    for job in filter(None, map(unreadable.job_of, heads)):
        expires_at = job.head.expires_at
        if expires_at is not None and expires_at <= snapshot.now + 1e-5:
            jobs.append(job)
    if jobs:
        has_deleted |= any(await Deletion(connection, unreadable).delete(jobs))
    return 0.0 if len(rows) == _EXPIRED and has_deleted else Idle(_EVERY_S, timers=[keys.EXPIRIES])


async def _renewal(connection: StoreConnection, unreadable: Unreadable, key: bytes) -> Write | None:
    """Return the write that renews an expired row instead of deleting it, or None. The row of a
    deleted schedule is renewed while the schedule's last job is unfinished.
    """
    if not key.startswith(schedule_rows.STORED):
        return None
    (row,) = await connection.get([key])
    if row is None:
        return None
    match unpack(row.value):
        # This is a reservation: see `schedule_rows.reservation`.
        case [None, _, int(last), name]:
            head_key = keys.head(job_id_of(name, last))
            job = unreadable.job_of(*await connection.get([head_key]))
            if job is not None and job.head.status not in FINISHED:
                now = time_of(connection.now())
                return schedule_rows.reservation(name, row, now, connection.new_row_version(), last)
    return None
