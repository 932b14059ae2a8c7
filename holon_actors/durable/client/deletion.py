"""Deletes finished jobs, in writes of a bounded size.

A small job goes in one write. A large one, or one that takes its descendants with it, is first
marked, which removes it from all lists and prevents `resume`. Its own row goes last, as it keeps a
new job with that id from finding old records. After a crash any engine continues, since the mark is
an expiry at time 0.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext

from holon_actors.durable.client.job_lists import Unreadable
from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import Head, JobRecord, JobRows, child_nonce, expiry_of, keys, unpack
from holon_actors.jobs import FINISHED
from holon_actors.storage.store import Range, Row, Snapshot, Write

_WRITE_ROWS = 100  # of one write, apart from index rows and the large results of records
_COMMIT_ROWS = 1_000  # of the writes that are queued together
_LARGE_ROWS = 32  # that one read has, if their values may be large
_FEW_RECORDS = 32
_CHILDREN = 200  # that are deleted together


class Deletion:
    """Deletes jobs. For a caller, each read and write has a time limit. Background work has none,
    and retries all errors. `changed` gets the nonce of each job that it has deleted or marked.
    """

    def __init__(self, connection: StoreConnection, unreadable: Unreadable) -> None:
        self.changed: set[bytes] = set()
        self._connection = connection
        self._unreadable = unreadable

    async def delete_trees(self, jobs: Sequence[JobRows]) -> list[bool]:
        """Delete jobs with their finished descendants. The result for a job is False if another
        writer has changed or deleted it.
        """
        unsure = [job.head for job in jobs if job.head.has_started and not job.head.has_children]
        ranges = [keys.under(keys.records(head.id), _FEW_RECORDS) for head in unsure]
        found = (await self._read(ranges)).rows if ranges else ()
        for head, rows in zip(unsure, found, strict=True):  # 0.2.0 does not set `has_children`
            has_child = any(JobRecord.of(row.value).child for row in rows)
            head.has_children = has_child or len(rows) == _FEW_RECORDS
        for job in jobs:
            job.head.deletes_descendants = True
        return await self.delete(jobs)

    async def delete(self, jobs: Sequence[JobRows]) -> list[bool]:
        """Like `delete_trees`, but only a job that was marked there takes its descendants."""
        await self._forget_unique([job.head for job in jobs if job.head.is_unique])
        sizes = await self._small_jobs(jobs)
        await self._forget_events([job.head for job in jobs if job.head.deletes_descendants])
        applied: dict[JobRows, bool] = {}
        for group in _groups(sizes):
            deletions = [job.deletion(self._connection.new_row_version()) for job in group]
            applied.update(zip(group, await self._write(deletions), strict=True))
        large = [job for job in jobs if job not in sizes]
        unmarked = [job for job in large if not job.head.is_being_deleted]
        marks = [_mark(job, self._connection.new_row_version()) for job in unmarked]
        applied.update(zip(unmarked, await self._write(marks), strict=True))
        self.changed.update(job.head.nonce for job, is_applied in applied.items() if is_applied)
        for job in large:
            applied[job] = applied.get(job, True) and await self._delete_marked(job)
        return [applied[job] for job in jobs]

    async def _small_jobs(self, jobs: Sequence[JobRows]) -> dict[JobRows, int]:
        """Return the jobs that one write deletes, each with the number of its rows."""
        single = [job for job in jobs if not _has_descendants_to_delete(job.head)]
        counted = [
            keys.under(prefix, _WRITE_ROWS + 1)
            for job in single
            for prefix in (keys.job(job.head.id), keys.inbox(job.head.id, job.head.nonce))
        ]
        counts = (await self._read([], counted)).counts if single else ()
        sizes = {job: counts[2 * at] + counts[2 * at + 1] for at, job in enumerate(single)}
        return {job: size for job, size in sizes.items() if size <= _WRITE_ROWS}

    async def _delete_marked(self, job: JobRows) -> bool:
        head = job.head
        if _has_descendants_to_delete(head):
            async for children in self._children_of(head):
                await self._delete_children(children)
        prefix = keys.job(head.id)
        own = keys.head(head.id)
        pages = (
            keys.under(keys.records(head.id), _COMMIT_ROWS),
            keys.under(keys.inbox(head.id, head.nonce), _WRITE_ROWS),
            Range(prefix, own, _LARGE_ROWS),
            Range(keys.after(own), keys.after(prefix), _LARGE_ROWS),
        )
        for page in pages:
            while True:
                heads, rows = (await self._read([keys.only(own), page])).rows
                if not heads or heads[0].stamp != job.row_version:  # the rows may be a new job's
                    return False
                if not rows:
                    break
                pieces = [rows[at : at + _WRITE_ROWS] for at in range(0, len(rows), _WRITE_ROWS)]
                new_version = self._connection.new_row_version
                writes = [_deletion_of(each, head.id, new_version()) for each in pieces]
                if not all(await self._write(writes)):
                    return False
                page = page._replace(start=rows[-1].key)
        (is_deleted,) = await self._write([job.deletion(self._connection.new_row_version())])
        return is_deleted

    # --- descendants ---

    async def _children_of(self, head: Head) -> AsyncIterator[dict[str, bytes]]:
        """Yield the nonces of children by their ids. The records lack the children of finished
        iterations, and those that 0.2.0 has started are only in the records.
        """
        async for rows in self._scan(keys.children(head.id, head.nonce)):
            yield dict(unpack(row.value)[:2] for row in rows)
        async for rows in self._scan(keys.records(head.id)):
            ids = (JobRecord.of(row.value).child for row in rows)
            yield {each: child_nonce(head, each) for each in ids if each is not None}

    async def _delete_children(self, nonces: dict[str, bytes]) -> None:
        while nonces:
            rows = await self._get([keys.head(each) for each in nonces])
            jobs = [
                job
                for job in map(self._unreadable.job_of, rows)
                if job and job.head.nonce == nonces[job.head.id] and job.head.status in FINISHED
            ]
            deleted = await self.delete_trees(jobs)
            left = (job.head for job, is_gone in zip(jobs, deleted, strict=True) if not is_gone)
            nonces = {head.id: head.nonce for head in left}

    # --- rows that name a job ---

    async def _forget_unique(self, heads: Sequence[Head]) -> None:
        """Delete the rows that name these jobs for `if_queued`, unless they name later ones."""
        wanted = {
            keys.unique_job(head.flow, head.key or "", caller): None
            for head in heads
            for caller in (head.caller, None)
        }
        ids = {head.id for head in heads}
        rows = [row for row in await self._get([*wanted]) if row and unpack(row.value)[0] in ids]
        await self._delete_rows(rows)

    async def _forget_events(self, heads: Sequence[Head]) -> None:
        """Delete the expiries of the rows by which a repeated write of an event is recognized."""
        prefixes = [keys.event_keys(head.id, head.nonce) for head in heads]
        firsts = (
            (await self._read([keys.under(each, 1) for each in prefixes])).rows if heads else ()
        )
        for prefix in (each for each, rows in zip(prefixes, firsts, strict=True) if rows):
            async for marks in self._scan(prefix):
                expiries = [expiry_of(row.key, at)[0] for row in marks for at in unpack(row.value)]
                await self._delete_rows([row for row in await self._get(expiries) if row])

    # --- the store ---

    def _time_limit(self) -> AbstractAsyncContextManager[None]:
        return nullcontext() if self._connection.is_background else self._connection.time_limit()

    async def _read(self, ranges: Sequence[Range], counted: Sequence[Range] = ()) -> Snapshot:
        async with self._time_limit():
            return await self._connection.read(ranges, counted)

    async def _get(self, wanted: Sequence[bytes]) -> list[Row | None]:
        async with self._time_limit():
            return await self._connection.get(wanted)

    async def _scan(self, prefix: bytes) -> AsyncIterator[Sequence[Row]]:
        page = keys.under(prefix, _CHILDREN)
        while rows := (await self._read([page])).rows[0]:
            yield rows
            if len(rows) < _CHILDREN:
                return
            page = page._replace(start=rows[-1].key + b"\x00")

    async def _write(self, writes: Sequence[Write]) -> list[bool]:
        async with self._time_limit():
            applied = [self._connection.write(each) for each in writes]
            return await asyncio.gather(*applied)

    async def _delete_rows(self, rows: Sequence[Row]) -> None:
        new_version = self._connection.new_row_version
        await self._write([Write(row.key, row.stamp, new_version(), None) for row in rows])


def _has_descendants_to_delete(head: Head) -> bool:
    return head.deletes_descendants and head.has_children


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


def _mark(job: JobRows, row_version: int) -> Write:
    """Return the write after which a job is in no list, and no release of Holon resumes it."""
    head = job.head
    head.expires_at = 0.0
    if head.status == "failed":
        head.status = "cancelled"
        head.stopping = "cancelled"
    return job.write(row_version)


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
