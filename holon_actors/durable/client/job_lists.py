"""Lists and counts the jobs that match a filter.

The store has a *list* for each status and flow, in the order of submission. There are three sets of
such lists: one of all jobs, one for each key, and one for each tag. A list is the rows under one
*prefix*, and a job's *position* is the rest of its key there. A filter reads only the lists that it
selects, and then the own row (the *head*) of each job.
"""

from __future__ import annotations

import logging
from collections.abc import AsyncIterator, Sequence
from dataclasses import dataclass
from heapq import merge
from itertools import islice

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.rows import Head, JobRows, keys, unpack
from holon_actors.jobs import STATUSES
from holon_actors.storage.store import Range, Row

# The oldest jobs of a queue that `measure_queue` reads.
_OLDEST = 200

# The jobs in one page.
_PAGE = 1_000
# To find whether a key or a tag has fewer jobs, their lists are first counted up to this.
_FIRST_COUNT = 1_000

_log = logging.getLogger("holon_actors.durable")


class Unreadable:
    """Decodes the rows of jobs. A row that cannot be read is skipped, and logged once."""

    def __init__(self) -> None:
        self.keys: set[bytes] = set()

    def job_of(self, row: Row | None) -> JobRows | None:
        """Return the job in a row, or None if there is no row or it cannot be read."""
        if row is None:
            return None
        try:
            return JobRows.of(row)
        except Exception as error:  # noqa: BLE001
            # One damaged row must not stop other jobs.
            if row.key not in self.keys:
                self.keys.add(row.key)
                name = row.key[1:-2].decode(errors="replace")
                _log.error("job %r is skipped, as its row cannot be read: %r", name, error)
            return None


async def measure_queue(connection: StoreConnection, flow: str) -> tuple[int, float]:
    """Return the number of jobs that are due and wait in the store, and the longest wait among the
    oldest of those that are held back.
    """
    wait_lists = keys.WAIT_LISTS + keys.text(flow)
    held: list[Range] = [keys.under(keys.backlog(flow))]
    start = wait_lists
    while True:
        (rows,) = (await connection.read([Range(start, keys.after(wait_lists), 1)])).rows
        if not rows:
            break
        wait_list = keys.wait_list_of(rows[0].key)
        if not keys.has_turns(wait_list):
            held.append(keys.under(wait_list))
        start = keys.after(wait_list)
    snapshot = await connection.read(
        [keys.under(keys.listed("queued", flow), _OLDEST), keys.under(keys.backlog(flow), _OLDEST)],
        [keys.under(keys.queue(flow)), *held],
    )
    queued_rows, backlog_rows = snapshot.rows
    _, *held_counts = snapshot.counts
    oldest = queued_rows if any(held_counts) else ()
    job_ids = [unpack(row.value)[0] for row in oldest]
    head_rows = await connection.get([keys.head(job_id) for job_id in job_ids])
    heads = [job.head for job in map(Unreadable().job_of, head_rows) if job is not None]
    times = [head.held_at if head.held_by else head.ready_at for head in heads]
    # The backlog also has jobs with the status "waiting", which the list of queued jobs lacks.
    times += [unpack(row.value)[2] for row in backlog_rows]
    return sum(snapshot.counts), snapshot.now - min(filter(None, times), default=snapshot.now)


@dataclass(frozen=True, slots=True)
class JobFilter:
    """Selects the jobs that match all fields. They were submitted at `since` or later, and before
    `until`.
    """

    statuses: Sequence[str] = STATUSES
    flow: str | None = None
    key: str | None = None
    tag: str | None = None
    since: float | None = None
    until: float | None = None
    # With ids, `pages` reads these jobs directly, and no list.
    ids: frozenset[str] | None = None

    def matches(self, head: Head) -> bool:
        """Return whether a job is selected."""
        submitted = keys.time(head.created_at)
        return (
            head.status in self.statuses
            and (self.ids is None or head.id in self.ids)
            and self.flow in (None, head.flow)
            and self.key in (None, head.key)
            and (self.tag is None or self.tag in (head.tags or ()))
            and (self.since is None or submitted >= keys.time(self.since))
            and (self.until is None or submitted < keys.time(self.until))
            and not head.is_being_deleted
        )

    def range_of(self, prefix: bytes, before: bytes | None = None) -> Range:
        """Return the selected part of a list, newest first."""
        start = prefix if self.since is None else prefix + keys.time(self.since)
        end = keys.after(prefix) if self.until is None else prefix + keys.time(self.until)
        if before:
            end = min(end, prefix + before)
        return Range(start, max(start, end), reverse=True)


def position_of(submitted_at: float, job_id: str) -> bytes:
    """Return the position of a job in all its lists."""
    return keys.time(submitted_at) + keys.text(job_id)


class JobLists:
    """The lists of a store. The time for a page does not depend on how many jobs are stored."""

    def __init__(self, connection: StoreConnection) -> None:
        self._connection = connection
        self._unreadable = Unreadable()

    async def newest(
        self, limit: int, selected: JobFilter, before: bytes | None = None
    ) -> list[Head]:
        """Return the newest jobs, of those whose position is below `before`."""
        newest: list[Head] = []
        has_both = selected.key is not None and selected.tag is not None
        page_size = _PAGE if has_both else min(limit, _PAGE)
        async for heads in self.pages(selected, before, page_size):
            newest += heads
            if len(newest) >= limit:
                break
        return newest[:limit]

    async def count(self, selected: JobFilter) -> int:
        """Return the number of jobs."""
        if selected.key is not None and selected.tag is not None:
            return sum([len(heads) async for heads in self.pages(selected)])
        return await self._count(selected, await self.prefixes(selected))

    async def pages(
        self, selected: JobFilter, before: bytes | None = None, size: int = _PAGE
    ) -> AsyncIterator[list[Head]]:
        """Yield the jobs, newest first. Each page is of one snapshot of all lists, so a job that
        moves to another selected status is found once. Raises `StoreUnavailable`.
        """
        connection = self._connection
        if selected.ids is not None:
            yield await self._by_id(sorted(selected.ids), selected)
            return
        prefixes = await self.prefixes(selected)
        while prefixes:
            ranges = [selected.range_of(prefix, before)._replace(limit=size) for prefix in prefixes]
            async with connection.time_limit():
                snapshot = await connection.read(ranges)
                lists = [
                    [(row.key[len(prefix) :], row.value) for row in rows]
                    for prefix, rows in zip(prefixes, snapshot.rows, strict=True)
                ]
                entries = [*islice(merge(*lists, reverse=True), size)]
                job_ids = [unpack(value)[0] for _, value in entries]
                rows = await connection.get([keys.head(job_id) for job_id in job_ids])
            heads = []
            for (position, _), row in zip(entries, rows, strict=True):
                job = self._unreadable.job_of(row)
                if job is None or not selected.matches(job.head):
                    continue
                # A later job with the same id has another position.
                if position_of(job.head.created_at, job.head.id) == position:
                    heads.append(job.head)
            yield heads
            if len(entries) < size:
                return
            before, _ = entries[-1]

    async def _by_id(self, ids: Sequence[str], selected: JobFilter) -> list[Head]:
        heads: list[Head] = []
        for start in range(0, len(ids), _PAGE):
            async with self._connection.time_limit():
                rows = await self._connection.get([*map(keys.head, ids[start : start + _PAGE])])
            jobs = map(self._unreadable.job_of, rows)
            heads += [job.head for job in jobs if job is not None and selected.matches(job.head)]
        return sorted(heads, key=lambda head: position_of(head.created_at, head.id), reverse=True)

    async def prefixes(self, selected: JobFilter) -> list[bytes]:
        """Return the prefixes of the lists that have all selected jobs. With both a key and a tag,
        they are those of the one with fewer jobs.
        """
        async with self._connection.time_limit():
            await self._connection.catch_up()
        roots = []
        if selected.key is not None:
            roots.append(keys.lists_of_key(selected.key))
        if selected.tag is not None:
            roots.append(keys.lists_of_tag(selected.tag))
        choices = [await self._prefixes_in(root, selected) for root in roots or [keys.LISTS]]
        limit = _FIRST_COUNT
        while len(choices) > 1:
            counts = [await self._count(selected, prefixes, limit) for prefixes in choices]
            if min(counts) < limit:
                return choices[counts.index(min(counts))]
            limit *= 8
        return choices[0]

    async def in_use(self, statuses: Sequence[str] = STATUSES) -> list[bytes]:
        """Return the prefix of each status and flow that has jobs."""
        flows = await self._flows(keys.LISTS, statuses)
        return [prefix for prefixes in flows.values() for prefix in prefixes]

    async def _prefixes_in(self, root: bytes, selected: JobFilter) -> list[bytes]:
        statuses = selected.statuses
        if selected.flow is None:
            async with self._connection.time_limit():
                names = [*await self._flows(root, statuses)]
        else:
            names = [keys.text(selected.flow)]
        return [root + keys.text(status) + name for name in names for status in statuses]

    async def _count(
        self, selected: JobFilter, prefixes: Sequence[bytes], limit: int | None = None
    ) -> int:
        ranges = [Range(*selected.range_of(prefix)[:2], limit) for prefix in prefixes]
        async with self._connection.time_limit():
            return sum((await self._connection.read([], ranges)).counts)

    async def _flows(self, root: bytes, statuses: Sequence[str]) -> dict[bytes, list[bytes]]:
        """Return the flows that have jobs, as parts of keys, each with the prefixes of its lists.
        Each read has all statuses, or it would miss a job whose status changes meanwhile.
        """
        by_flow: dict[bytes, list[bytes]] = {}
        lists = [root + keys.text(status) for status in statuses]
        start = b""
        while True:
            snapshot = await self._connection.read(
                [Range(prefix + start, keys.after(prefix), 1) for prefix in lists]
            )
            firsts = {
                prefix: keys.with_next_text(rows[0].key, prefix)[len(prefix) :]
                for prefix, rows in zip(lists, snapshot.rows, strict=True)
                if rows
            }
            if not firsts:
                return by_flow
            name = min(firsts.values())
            by_flow[name] = [prefix + name for prefix, first in firsts.items() if first == name]
            start = keys.after(name)
