"""Deletes the jobs and rows whose retention has expired, in writes of a bounded size.

A small job goes in one write. A large one is first marked, which removes it from all lists and
prevents `resume`. Its own row goes last, as it keeps a new job with that id from finding old
records. After a crash any engine continues, since the mark is an expiry at time 0.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator, Sequence

from holon_actors.durable.client import Unreadable
from holon_actors.durable.connection import Idle, StoreConnection
from holon_actors.durable.rows import Head, JobRows, keys, unpack
from holon_actors.storage.store import Row, Write

__all__ = ["delete_expired"]

_EXPIRED = 200  # in one call
_WRITE_ROWS = 100  # of one write, apart from index rows and the large results of records
_COMMIT_ROWS = 1_000  # of the writes that are queued together
_EVERY_S = 1.0


async def delete_expired(connection: StoreConnection, unreadable: Unreadable) -> float | Idle:
    """Delete some jobs and rows that have expired. Returns the seconds until the next call."""
    snapshot = await connection.read(
        [keys.until(keys.EXPIRIES, connection.now(), _EXPIRED)], retry_config_errors=True
    )
    (rows,) = snapshot.rows
    at = len(keys.EXPIRIES) + 8
    writes = [
        Write(row.key, row.stamp, connection.new_row_version(), None, deletes=[row.key[at + 1 :]])
        for row in rows
        if row.key[at : at + 1] == b"r"
    ]
    has_deleted = any(await _write_all(connection, writes))
    heads = [keys.head(unpack(row.value)[0]) for row in rows if row.key[at : at + 1] == b"j"]
    jobs = [
        job
        for job in map(unreadable.job_of, await connection.get(heads, retry_config_errors=True))
        if job and job.head.expires_at is not None and job.head.expires_at <= snapshot.now + 1e-5
    ]
    if jobs:
        await _forget_unique(connection, [job.head for job in jobs if job.head.is_unique])
        has_deleted |= await _delete_jobs(connection, jobs)
    return 0.0 if len(rows) == _EXPIRED and has_deleted else Idle(_EVERY_S, timers=[keys.EXPIRIES])


async def _write_all(connection: StoreConnection, writes: Sequence[Write]) -> list[bool]:
    return await asyncio.gather(
        *(connection.write(write, retry_config_errors=True) for write in writes)
    )


async def _forget_unique(connection: StoreConnection, heads: Sequence[Head]) -> None:
    """Delete the rows that name these jobs for `if_queued`, unless they name later ones by now."""
    wanted = {keys.unique_job(head.flow, head.key or ""): None for head in heads}
    expired = {head.id for head in heads}
    writes = [
        Write(row.key, row.stamp, connection.new_row_version(), None)
        for row in await connection.get(list(wanted), retry_config_errors=True)
        if row is not None and unpack(row.value)[0] in expired
    ]
    await _write_all(connection, writes)


async def _delete_jobs(connection: StoreConnection, jobs: Sequence[JobRows]) -> bool:
    """Delete jobs. Returns whether any was deleted."""
    counted = [
        keys.under(prefix, _WRITE_ROWS + 1)
        for job in jobs
        for prefix in (keys.job(job.head.id), keys.inbox(job.head.id, job.head.nonce))
    ]
    counts = (await connection.read([], counted, retry_config_errors=True)).counts
    sizes = {job: counts[2 * at] + counts[2 * at + 1] for at, job in enumerate(jobs)}
    applied = []
    for group in _groups({job: size for job, size in sizes.items() if size <= _WRITE_ROWS}):
        deletions = [job.deletion(connection.new_row_version()) for job in group]
        applied += await _write_all(connection, deletions)
    for job, size in sizes.items():
        if size > _WRITE_ROWS:
            applied.append(await _delete_in_pieces(connection, job))
    return any(applied)


def _groups(sizes: dict[JobRows, int]) -> Iterator[list[JobRows]]:
    group: list[JobRows] = []
    rows = 0
    for job, size in sizes.items():
        if rows + size > _COMMIT_ROWS:
            yield group
            group = []
            rows = 0
        group.append(job)
        rows += size
    yield group


async def _delete_in_pieces(connection: StoreConnection, job: JobRows) -> bool:
    """Delete a large job. Returns False if another writer has changed or deleted it."""
    head = job.head
    if not head.is_being_deleted:
        mark = _mark(job, connection.new_row_version())
        if not await connection.write(mark, retry_config_errors=True):
            return False
    pages = (
        keys.under(keys.records(head.id), _COMMIT_ROWS),
        keys.under(keys.inbox(head.id, head.nonce), _WRITE_ROWS),  # its values may be large
    )
    for page in pages:
        while True:
            ranges = [keys.only(keys.head(head.id)), page]
            heads, rows = (await connection.read(ranges, retry_config_errors=True)).rows
            if not heads or heads[0].stamp != job.row_version:  # the rows may be a new job's
                return False
            if not rows:
                break
            pieces = [rows[at : at + _WRITE_ROWS] for at in range(0, len(rows), _WRITE_ROWS)]
            writes = [_deletion_of(each, head.id, connection.new_row_version()) for each in pieces]
            if not all(await _write_all(connection, writes)):
                return False
            page = page._replace(start=rows[-1].key)
    deletion = job.deletion(connection.new_row_version())
    return await connection.write(deletion, retry_config_errors=True)


def _mark(job: JobRows, row_version: int) -> Write:
    """Return the write after which a job is in no list, and no release of Holon resumes it."""
    head = job.head
    head.expires_at = 0.0
    if head.status == "failed":
        head.status = "cancelled"
        head.stopping = "cancelled"
    listed = {key for key in job.deletion(row_version).deletes if key.startswith(keys.LISTS)}
    write = job.write(row_version)
    puts = [(key, value) for key, value in write.puts if not key.startswith(keys.LISTS)]
    return write._replace(puts=puts, deletes=sorted({*write.deletes, *listed}))


def _deletion_of(rows: Sequence[Row], job_id: str, row_version: int) -> Write:
    """Return the write that deletes adjacent rows of a job, and the large results of records."""
    first = rows[0].key
    last = rows[-1].key
    clears = [(first, last)]
    records = keys.records(job_id)
    if first.startswith(records):
        results = keys.results(job_id)
        clears.append((results + first[len(records) :], results + last[len(records) :] + b"\x00"))
    return Write(last, rows[-1].stamp, row_version, None, clears=clears)
