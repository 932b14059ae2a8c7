"""Deletes finished jobs, in writes of a bounded size.

A job's own row is its *head*, and its *records* are the rows of its steps, waits and children. Its
*nonce* is a random value that tells it from an earlier or later job with the same id.

A small job is deleted in one write. A large one, or one that takes its descendants with it, is
first *marked*, which removes it from all lists and prevents `resume`. Its head is deleted last: as
long as the head exists, no new job can take the id and find the old records. To mark a job is to
set its time of expiry to 0, so after a crash any engine continues the deletion.
"""

import asyncio
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager, nullcontext

from holon_actors.jobs import FINISHED
from holon_actors.persistence.batches import split_by_size
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import (
    Head,
    JobRecord,
    JobRows,
    child_nonce,
    expiry_key,
    keys,
    unpack,
)
from holon_actors.persistence.submits.unreadable_jobs import Unreadable
from holon_actors.storage.store import Range, Row, Snapshot, Write

# The rows that one write deletes, apart from index rows and the large results of records.
_WRITE_ROWS = 100
# The rows of all writes that are queued together.
_COMMIT_ROWS = 1_000
# The rows that one read fetches, if their values may be large.
_LARGE_ROWS = 32
# The records that are searched for a child. A job with more is assumed to have one.
_FEW_RECORDS = 32
# The children that are deleted together.
_CHILDREN = 200


class Deletion:
    """Deletes jobs. For a caller, each read and write has a time limit. Background work has none,
    and retries all errors. `changed` collects the nonces of the jobs that were deleted or marked.
    """

    def __init__(self, connection: StoreConnection, unreadable: Unreadable) -> None:
        self.changed: set[bytes] = set()
        self._connection = connection
        self._unreadable = unreadable

    async def delete_trees(self, jobs: Sequence[JobRows]) -> list[bool]:
        """Delete jobs with their finished descendants. The result for a job is False if another
        writer has changed or deleted it.
        """
        # Version 0.2.0 does not set `has_children`, so the records have to show it.
        unsure = [job.head for job in jobs if job.head.has_started and not job.head.has_children]
        ranges = [keys.under(keys.records(head.id), _FEW_RECORDS) for head in unsure]
        first_records = (await self._read(ranges)).rows if ranges else ()
        for head, rows in zip(unsure, first_records, strict=True):
            has_child = any(JobRecord.of(row.value).child for row in rows)
            head.has_children = has_child or len(rows) == _FEW_RECORDS
        for job in jobs:
            job.head.deletes_descendants = True
        return await self.delete(jobs)

    async def delete(self, jobs: Sequence[JobRows]) -> list[bool]:
        """Delete jobs. Only one that `delete_trees` has marked takes its descendants with it."""
        await self._forget_unique([job.head for job in jobs if job.head.is_unique])
        sizes = await self._small_jobs(jobs)
        await self._forget_events([job.head for job in jobs if job.head.deletes_descendants])

        applied: dict[JobRows, bool] = {}
        for group in split_by_size(sizes, sizes.__getitem__, _COMMIT_ROWS):
            deletions = [job.deletion(self._connection.new_row_version()) for job in group]
            applied.update(zip(group, await self._write(deletions), strict=True))

        large = [job for job in jobs if job not in sizes]
        unmarked = [job for job in large if not job.head.is_being_deleted]
        marks = [job.start_deletion(self._connection.new_row_version()) for job in unmarked]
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
        sizes = {job: counts[2 * index] + counts[2 * index + 1] for index, job in enumerate(single)}
        return {job: size for job, size in sizes.items() if size <= _WRITE_ROWS}

    async def _delete_marked(self, job: JobRows) -> bool:
        """Delete a marked job in several writes, its head last. Returns False after a conflict."""
        head = job.head
        if _has_descendants_to_delete(head):
            async for children in self._children_of(head):
                await self._delete_children(children)
        prefix = keys.job(head.id)
        head_key = keys.head(head.id)
        pages = (
            keys.under(keys.records(head.id), _COMMIT_ROWS),
            keys.under(keys.inbox(head.id, head.nonce), _WRITE_ROWS),
            Range(prefix, head_key, _LARGE_ROWS),
            Range(keys.after(head_key), keys.after(prefix), _LARGE_ROWS),
        )
        for page in pages:
            while True:
                heads, rows = (await self._read([keys.only(head_key), page])).rows
                # If the head has changed, the rows may belong to a new job with the same id.
                if not heads or heads[0].stamp != job.row_version:
                    return False
                if not rows:
                    break
                pieces = [
                    rows[start : start + _WRITE_ROWS] for start in range(0, len(rows), _WRITE_ROWS)
                ]
                new_version = self._connection.new_row_version
                writes = [_deletion_of(piece, head.id, new_version()) for piece in pieces]
                if not all(await self._write(writes)):
                    return False
                page = page._replace(start=rows[-1].key)
        (is_deleted,) = await self._write([job.deletion(self._connection.new_row_version())])
        return is_deleted

    # --- descendants ---

    async def _children_of(self, head: Head) -> AsyncIterator[dict[str, bytes]]:
        """Yield the nonces of a job's children by their ids. Two sources are needed: the records
        lack the children of finished iterations, and the rows of children lack those that version
        0.2.0 has started.
        """
        async for rows in self._scan(keys.children(head.id, head.nonce)):
            yield dict(unpack(row.value)[:2] for row in rows)
        async for rows in self._scan(keys.records(head.id)):
            ids = (JobRecord.of(row.value).child for row in rows)
            yield {
                child_id: child_nonce(head, child_id) for child_id in ids if child_id is not None
            }

    async def _delete_children(self, nonces: dict[str, bytes]) -> None:
        """Delete the finished ones of these children, and retry those that had a conflict."""
        while nonces:
            rows = await self._get([keys.head(child_id) for child_id in nonces])
            stored = filter(None, map(self._unreadable.job_of, rows))
            children = [job for job in stored if job.head.nonce == nonces[job.head.id]]
            jobs = [job for job in children if job.head.status in FINISHED]
            deleted = await self.delete_trees(jobs)
            left = (job.head for job, is_gone in zip(jobs, deleted, strict=True) if not is_gone)
            nonces = {head.id: head.nonce for head in left}

    # --- rows that name a job ---

    async def _forget_unique(self, heads: Sequence[Head]) -> None:
        """Delete the rows that name these jobs for `if_queued`, unless they name later ones."""
        row_keys = {
            keys.unique_job(head.flow, head.key or "", caller): None
            for head in heads
            for caller in (head.caller, None)
        }
        ids = {head.id for head in heads}
        rows = filter(None, await self._get([*row_keys]))
        await self._delete_rows([row for row in rows if unpack(row.value)[0] in ids])

    async def _forget_events(self, heads: Sequence[Head]) -> None:
        """Delete the expiries of the rows by which a repeated write of an event is recognized."""
        if not heads:
            return
        prefixes = [keys.event_keys(head.id, head.nonce) for head in heads]
        snapshot = await self._read([keys.under(prefix, 1) for prefix in prefixes])
        for prefix, first_rows in zip(prefixes, snapshot.rows, strict=True):
            if not first_rows:
                continue
            async for marks in self._scan(prefix):
                expiry_keys = []
                for mark in marks:
                    expiry_keys += [expiry_key(mark.key, due) for due in unpack(mark.value)]
                await self._delete_rows([row for row in await self._get(expiry_keys) if row])

    # --- the store ---

    def _time_limit(self) -> AbstractAsyncContextManager[None]:
        return nullcontext() if self._connection.is_background else self._connection.time_limit()

    async def _read(self, ranges: Sequence[Range], counted: Sequence[Range] = ()) -> Snapshot:
        async with self._time_limit():
            return await self._connection.read(ranges, counted)

    async def _get(self, row_keys: Sequence[bytes]) -> list[Row | None]:
        async with self._time_limit():
            return await self._connection.get(row_keys)

    async def _scan(self, prefix: bytes) -> AsyncIterator[Sequence[Row]]:
        page = keys.under(prefix, _CHILDREN)
        while rows := (await self._read([page])).rows[0]:
            yield rows
            if len(rows) < _CHILDREN:
                return
            page = page._replace(start=rows[-1].key + b"\x00")

    async def _write(self, writes: Sequence[Write]) -> list[bool]:
        async with self._time_limit():
            applied = [self._connection.write(write) for write in writes]
            return await asyncio.gather(*applied)

    async def _delete_rows(self, rows: Sequence[Row]) -> None:
        new_version = self._connection.new_row_version
        await self._write([Write(row.key, row.stamp, new_version(), None) for row in rows])


def _has_descendants_to_delete(head: Head) -> bool:
    return head.deletes_descendants and head.has_children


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
