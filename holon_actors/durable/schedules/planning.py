"""Decides which of the times that are due get a job, and which never get one."""

from __future__ import annotations

from dataclasses import dataclass, replace
from itertools import islice, takewhile
from typing import TypeVar

from holon_actors.durable.rows import SECOND, ScheduleRow, Times, schedule_rows

BATCH = 100  # jobs in one write
_COUNTED = 10_000  # missed times of a cron expression in one plan
_ON_TIME = SECOND  # an engine that is only this late has missed nothing
_SKIP_AFTER = 60 * SECOND
_CHECK_MAX = 3_600 * SECOND  # between two checks of a stored schedule that waits for its last job

R = TypeVar("R", bound=ScheduleRow)


@dataclass(frozen=True, slots=True)
class FiringPlan:
    """What becomes of the times up to `until`. Later ones are left for another plan."""

    until: int
    jobs: tuple[int, ...] = ()
    missed: int = 0


def plan(
    times: Times,
    catchup: str,
    *,
    decided: int,
    now: int,
    since: int,
    max_jobs: int = BATCH,
    working_since: int | None = None,
) -> FiringPlan:
    """Return the plan for the times after `decided`, with at most `max_jobs` jobs. An engine has
    had the schedule `since` then. A time is not late for having waited behind other schedules, on
    which the engine has been `working_since` then.
    """
    if catchup == "all":
        jobs = _first(times, decided, now, max_jobs)
        return FiringPlan(max(jobs, default=decided), jobs)
    due, latest = times.between(decided, now, _COUNTED)
    if not due:
        return FiringPlan(decided)
    seen_at = now if working_since is None else working_since
    if catchup == "skip" and (not max_jobs or latest <= since or _is_late(times, latest, seen_at)):
        return FiringPlan(latest, (), due)
    on_time = max(decided, since, now - _ON_TIME) if max_jobs > 1 else latest
    before = min(on_time, latest - 1)
    missed, last_missed = times.between(decided, before, _COUNTED)
    jobs = _first(times, before, now, max_jobs)
    return FiringPlan(max(jobs, default=last_missed), jobs, missed)


def replacing(
    new: schedule_rows.StoredSchedule, old: schedule_rows.StoredSchedule | None, now: int
) -> schedule_rows.StoredSchedule:
    """Return a schedule as it is stored in place of another one. New times apply from now on."""
    new = replace(new, decided=now)
    if old is not None:
        decided = old.decided if old.times == new.times else max(old.decided, now)
        new = replace(new, decided=decided, last=old.last, missed=old.missed)
    following = new.times.next_after(new.decided)
    return replace(new, check_at=None if following is None else max(following, now))


def advanced(row: R, planned: FiringPlan) -> R:
    """Return the row of a declared or stored schedule with the progress of a plan."""
    last = max(planned.jobs, default=row.last)
    return replace(row, decided=planned.until, last=last, missed=row.missed + planned.missed)


def after_plan(
    schedule: schedule_rows.StoredSchedule, planned: FiringPlan, now: int, waits_since: int | None
) -> schedule_rows.StoredSchedule:
    """Return a stored schedule after a plan, with the time of its next check. If its last job holds
    it up, `waits_since` is the creation of that job: the older it is, the rarer are the checks.
    """
    check_at = schedule.times.next_after(planned.until)
    if check_at is not None and check_at <= now:
        check_at = now
        if waits_since is not None:
            check_at += min(max((now - waits_since) // 10, SECOND), _CHECK_MAX)
            check_at = min(check_at, schedule.times.next_after(now) or check_at)
    return replace(advanced(schedule, planned), check_at=check_at)


def _first(times: Times, after: int, now: int, limit: int) -> tuple[int, ...]:
    return tuple(islice(takewhile(lambda time: time <= now, times.after(after)), limit))


def _is_late(times: Times, time: int, now: int) -> bool:
    """Return whether a minute has passed since a time, or half of the interval until the next."""
    following = times.next_after(time) or time + 2 * _SKIP_AFTER
    return now - time > max(min(_SKIP_AFTER, (following - time) // 2), _ON_TIME)
