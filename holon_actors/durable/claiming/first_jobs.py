"""Finds the first jobs among the queues of many flows, at about the cost of one queue.

The store has a queue for each flow, sorted by version and then by *rank*: a job's priority, its
time and its id. A *poll*, the engine's periodic read of the store, wants the `limit` jobs with the
lowest ranks in all these queues. Reading `limit` rows of each would multiply its cost by the number
of flows, so it reads only a part of that from each flow.

A *page* is the rows of one range. A full page may hide two things, which one further read gets for
all flows together: the flow's later versions, and more jobs that belong among the first. The next
poll expects the same, so a steady backlog needs no further read.
"""

import math
from bisect import bisect_right
from collections import Counter
from collections.abc import Collection, Iterable, Mapping, Sequence
from operator import attrgetter
from typing import NamedTuple

from holon_actors.durable.claiming.claimer import Claimer
from holon_actors.persistence.rows import keys
from holon_actors.storage.store import Range, Row


class QueueRange(NamedTuple):
    """Up to `limit` rows of the queue under `prefix`, from the key `start` on."""

    flow: str
    prefix: bytes
    start: bytes
    limit: int

    @property
    def range(self) -> Range:
        """What the store reads for it."""
        return Range(self.start, keys.after(self.prefix), self.limit)


class RankedRow(NamedTuple):
    """The row of a queued job."""

    rank: bytes
    flow: str
    row: Row


class _Cut(NamedTuple):
    """The end of a full page, within a version that this engine runs."""

    page: QueueRange
    last: RankedRow
    row_count: int  # How many rows of that version have been read.


class FirstJobs:
    """Plans the pages of each poll, and completes them."""

    def __init__(self, claimer: Claimer) -> None:
        self._claimer = claimer
        # The flows that had more than their part of the first jobs in the last poll.
        self._leading: Collection[str] = ()
        self._later_versions: list[QueueRange] = []  # Those that the last poll has looked for.

    def plan(self, prefixes: Mapping[str, bytes], limit: int) -> list[QueueRange]:
        """Return what a poll reads of the queues under `prefixes`, which are by flow."""
        part = _part_of(limit, len(prefixes))
        limits = {flow: limit if flow in self._leading else part for flow in prefixes}
        planned = [
            QueueRange(flow, prefix, prefix, limits[flow]) for flow, prefix in prefixes.items()
        ]
        later = [page for page in self._later_versions if prefixes.get(page.flow) == page.prefix]
        return planned + [page._replace(limit=limits[page.flow]) for page in later]

    async def find(
        self,
        first_pages: Sequence[QueueRange],
        rows_by_page: Mapping[QueueRange, Sequence[Row]],
        limit: int,
    ) -> tuple[list[RankedRow], int | None]:
        """Return at least the first `limit` jobs that this engine runs, and the priority at which
        they are cut off. That is None if they are all jobs.
        """
        ranked: list[RankedRow] = []
        cuts: list[_Cut] = []
        self._later_versions = []
        pages = first_pages
        while pages:
            unread = [page for page in pages if page not in rows_by_page]
            if unread:
                snapshot = await self._claimer.read([page.range for page in unread])
                rows_by_page = {**rows_by_page, **dict(zip(unread, snapshot.rows, strict=True))}
            later = [self._take_page(page, rows_by_page[page], ranked, cuts) for page in pages]
            pages = [*filter(None, later)]
            self._later_versions += pages

        ranked.sort(key=attrgetter("rank"))
        last_ranks = await self._extend(cuts, ranked, limit)
        if len(first_pages) > 1:
            self._leading = _leading_flows(ranked[:limit], _part_of(limit, len(first_pages)))
        if not last_ranks:
            return ranked, None
        # Behind the first cut, a job that was not read may come before those that were.
        first_cut = min(last_ranks)
        count = bisect_right(ranked, first_cut, key=attrgetter("rank"))
        return ranked[:count], keys.priority_of(first_cut)

    def _take_page(
        self, page: QueueRange, rows: Sequence[Row], ranked: list[RankedRow], cuts: list[_Cut]
    ) -> QueueRange | None:
        """Add to `ranked` and `cuts`. For a full page, return the range of the later versions."""
        version_prefix = b""
        is_own = False
        version_start = 0  # The index in `ranked` of the first job of the current version.
        for row in rows:
            if not version_prefix or not row.key.startswith(version_prefix):
                version_prefix = keys.with_next_text(row.key, page.prefix)
                version = version_prefix[len(page.prefix) :]
                is_own = self._claimer.flow_for(page.flow, version) is not None
                version_start = len(ranked)
            if is_own:
                ranked.append(RankedRow(row.key[len(version_prefix) :], page.flow, row))
        if len(rows) < page.limit:
            return None
        if is_own:
            cuts.append(_Cut(page, ranked[-1], len(ranked) - version_start))
        return page._replace(start=keys.after(version_prefix))

    async def _extend(self, cuts: list[_Cut], ranked: list[RankedRow], limit: int) -> list[bytes]:
        """Add the jobs behind the cuts that may be among the first `limit`. Returns the ranks at
        which queues are still cut off.
        """
        last_ranks = []
        ranges: dict[_Cut, Range] = {}
        for cut in cuts:
            if len(ranked) >= limit and cut.last.rank >= ranked[limit - 1].rank:
                last_ranks.append(cut.last.rank)
                continue
            last_key = cut.last.row.key
            end = keys.after(keys.with_next_text(last_key, cut.page.prefix))
            ranges[cut] = Range(last_key + b"\x00", end, limit - cut.row_count)
        if not ranges:
            return last_ranks

        snapshot = await self._claimer.read([*ranges.values()])
        for cut, rows in zip(ranges, snapshot.rows, strict=True):
            rank_start = len(cut.last.row.key) - len(cut.last.rank)
            ranked += [RankedRow(row.key[rank_start:], cut.page.flow, row) for row in rows]
            if len(rows) == ranges[cut].limit:
                last_ranks.append(ranked[-1].rank)
        ranked.sort(key=attrgetter("rank"))
        return last_ranks


def _part_of(limit: int, flow_count: int) -> int:
    """Return how many rows to read of each flow. Twice an even part covers most random mixes."""
    return min(math.ceil(2 * limit / max(flow_count, 1)) + 1, limit)


def _leading_flows(first_jobs: Iterable[RankedRow], part: int) -> set[str]:
    counts = Counter(job.flow for job in first_jobs)
    return {flow for flow, count in counts.items() if count >= part}
