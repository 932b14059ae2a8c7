"""Decides which of the times that are due get a job, and which never get one."""

from __future__ import annotations

from dataclasses import dataclass
from itertools import islice, takewhile

from holon_actors.durable.rows import SECOND, Times

__all__ = ["BATCH", "Plan", "plan"]

BATCH = 100  # jobs in one write
_COUNTED = 10_000  # missed times of a cron expression in one plan
_ON_TIME = SECOND  # an engine that is only this late has missed nothing
_SKIP_AFTER = 60 * SECOND


@dataclass(frozen=True, slots=True)
class Plan:
    """What becomes of the times up to `until`. Later ones are left for another plan."""

    until: int
    jobs: tuple[int, ...] = ()
    missed: int = 0


def plan(
    times: Times, catchup: str, *, decided: int, now: int, since: int, max_jobs: int = BATCH
) -> Plan:
    """Return the plan for the times after `decided`, with at most `max_jobs` jobs. This engine has
    declared the schedule `since` then.
    """
    if catchup == "all":
        jobs = _first(times, decided, now, max_jobs)
        return Plan(max(jobs, default=decided), jobs)
    due, latest = times.between(decided, now, _COUNTED)
    if not due:
        return Plan(decided)
    if catchup == "skip" and (not max_jobs or latest <= since or _is_late(times, latest, now)):
        return Plan(latest, (), due)
    on_time = max(decided, since, now - _ON_TIME) if max_jobs > 1 else latest
    before = min(on_time, latest - 1)
    missed, last_missed = times.between(decided, before, _COUNTED)
    jobs = _first(times, before, now, max_jobs)
    return Plan(max(jobs, default=last_missed), jobs, missed)


def _first(times: Times, after: int, now: int, limit: int) -> tuple[int, ...]:
    return tuple(islice(takewhile(lambda time: time <= now, times.after(after)), limit))


def _is_late(times: Times, time: int, now: int) -> bool:
    """Return whether a minute has passed since a time, or half of the interval until the next."""
    following = times.next_after(time) or time + 2 * _SKIP_AFTER
    return now - time > max(min(_SKIP_AFTER, (following - time) // 2), _ON_TIME)
