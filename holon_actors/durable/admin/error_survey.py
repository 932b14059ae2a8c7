"""Keeps the dashboard's groups of errors up to date, with bounded work for each request.

Grouping all failures may take seconds, and a page asks every two. So each request only continues a
*pass* over the jobs. It gets the groups of the last complete pass, or those so far during the
first. Nothing runs between requests.
"""

import asyncio
from collections import Counter
from dataclasses import asdict, replace
from typing import Any

from holon_actors.durable.admin.error_groups import ErrorGroup, ErrorGroups
from holon_actors.durable.admin.job_views import RECENT_S
from holon_actors.durable.client import RESUMABLE, JobFilter, JobStore

_VIEW_PAGES = 5  # The pages of jobs that a request of the view reads. One for alerts reads one.
_OUTDATED_S = 30.0  # After this time without a request, what was read is forgotten.
_GROUPS_SHOWN = 100
_ALERTS_MAX = 3
_MANY = 10  # A cause of this many jobs is serious.
_BARS = 60


class _Passes:
    """Groups the jobs of a filter again and again."""

    def __init__(self, selected: JobFilter) -> None:
        self.complete: ErrorGroups | None = None
        self.current = ErrorGroups()
        self._selected = replace(selected, any_cause=True)
        self._before: bytes | None = None

    async def advance(self, jobs: JobStore, pages: int) -> None:
        """Read further pages, at most to the end of the current pass."""
        prefixes = await jobs.listed.prefixes(self._selected)
        for _ in range(pages):
            heads, self._before = await jobs.listed.page(self._selected, prefixes, self._before)
            for head in heads:
                self.current.add(head)
            if self._before is None:
                self.complete = self.current
                self.current = ErrorGroups()
                return


class ErrorSurvey:
    """The groups of errors in a store, as JSON data."""

    def __init__(self, jobs: JobStore) -> None:
        self._jobs = jobs
        self._reading = asyncio.Lock()
        self._read_at = 0.0
        # The last jobs that have failed with a cause of their own, as of the last call of `alerts`.
        self.lone_failures: list[dict[str, str]] = []
        self.forget()

    def forget(self) -> None:
        """Start over, because the groups are known to have changed."""
        # Retrying jobs have their own passes, so that many waiting jobs do not delay the failed.
        self._parts = [_Passes(JobFilter(RESUMABLE)), _Passes(JobFilter(retrying=True))]

    async def view(self) -> dict[str, Any]:
        """Return the largest groups, and the failures over time."""
        groups, is_complete = await self._read(_VIEW_PAGES)
        largest_first = groups.largest_first()
        shown = largest_first[:_GROUPS_SHOWN]
        return {
            "groups": [*map(_entry, shown)],
            "left_out": len(largest_first) - len(shown),
            "is_complete": is_complete,
            "chart": _chart(groups.by_minute, self._jobs.connection.now()),
            "suspended": await self._jobs.suspended(),
        }

    async def alerts(self) -> list[dict[str, Any]]:
        """Return the largest group if it is serious, and the largest with recent failures. Single
        jobs and paused ones have other alerts, and a few retries need none.
        """
        groups, is_complete = await self._read(1)
        since = self._jobs.connection.now() - RECENT_S
        lone = [each for each in groups.largest_first() if each.failed == each.count == 1]
        self.lone_failures = [
            {"id": group.example, "flow": group.flow, "error": group.error}
            for group in lone[:_ALERTS_MAX]
            if group.last_at > since
        ]
        alerts: list[dict[str, Any]] = []
        for group in sorted(groups.largest_first(), key=_is_serious, reverse=True):
            is_serious = _is_serious(group)
            is_recent = group.last_at > since and (is_serious or group.failed > 1)
            if is_recent or (is_serious and not alerts):
                alerts.append(
                    _entry(group) | {"is_serious": is_serious, "is_complete": is_complete}
                )
            if len(alerts) == _ALERTS_MAX:
                break
        return alerts

    async def _read(self, pages: int) -> tuple[ErrorGroups, bool]:
        """Return the groups, and whether they have all jobs."""
        clock = self._jobs.connection.local_time
        async with self._reading:
            if clock() - self._read_at > _OUTDATED_S:
                self.forget()
            self._read_at = clock()
            parts = self._parts
            groups = ErrorGroups()
            for part in parts:
                await part.advance(self._jobs, pages)
                groups.include(part.complete or part.current)
            return groups, all(part.complete for part in parts)


def _is_serious(group: ErrorGroup) -> bool:
    return group.failed + group.retrying >= _MANY


def _entry(group: ErrorGroup) -> dict[str, Any]:
    return asdict(group) | {"count": group.count}


def _chart(by_minute: Counter[int], now: float) -> dict[str, Any]:
    """Return the failures in equal intervals, from the first one until now."""
    last = max([int(now // 60), *by_minute])
    bar_minutes = (last - min(by_minute, default=last)) // _BARS + 1
    first = last + 1 - _BARS * bar_minutes
    counts = [0] * _BARS
    for minute, count in by_minute.items():
        counts[(minute - first) // bar_minutes] += count
    return {"start": first * 60, "bar_s": bar_minutes * 60, "counts": counts}
