"""Decides which of a schedule's due times get a job, and which are *missed* and never get one.

A schedule's row says up to which time it is *decided*: each earlier time has got a job or is
missed. After an outage several later times are due, and `catchup` chooses among them. With "all",
each gets a job. With "latest", only the latest does. With "skip", the latest gets a job only if it
is not late.

Times are integers, in units of which `SECOND` make a second. The module does no I/O and reads no
clock.
"""

from dataclasses import dataclass, replace
from itertools import islice, takewhile

from holon_actors.persistence.rows import SECOND, ScheduleRow, Times, schedule_rows

# The most jobs in one write.
BATCH = 100
# The most missed times of a cron expression that one plan counts.
_COUNTED = 10_000
# An engine that is only this late has missed nothing.
_ON_TIME = SECOND
# With "skip", a time is late after this long at most; see `_is_late`.
_SKIP_AFTER = 60 * SECOND
# The longest time between two checks of a stored schedule that waits for its last job.
_CHECK_MAX = 3_600 * SECOND


@dataclass(frozen=True, slots=True)
class FiringPlan:
    """What becomes of the times up to `until`. Later ones are left for another plan."""

    until: int
    jobs: tuple[int, ...] = ()  # the times that get a job
    missed: int = 0  # the number of times that get none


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
    """Return the plan for the times after `decided`, with at most `max_jobs` jobs.

    `since` is the time from which some engine has had the schedule. `working_since` is the time at
    which this engine began to work through the schedules that are due. Lateness is measured at that
    time, so that waiting behind other schedules does not make a time late.
    """
    if catchup == "all":
        jobs = _first(times, decided, now, max_jobs)
        return FiringPlan(max(jobs, default=decided), jobs)
    due_count, latest = times.between(decided, now, _COUNTED)
    if not due_count:
        return FiringPlan(decided)
    seen_at = now if working_since is None else working_since
    if catchup == "skip":
        is_missed = not max_jobs or latest <= since or _is_late(times, latest, seen_at)
        if is_missed:
            return FiringPlan(latest, (), due_count)
    # The times after `before` get jobs: the latest one, and those that are still on time.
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


def advanced[R: ScheduleRow](row: R, planned: FiringPlan) -> R:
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
    """Return the first times after `after` that are due, at most `limit` of them."""
    due = takewhile(lambda time: time <= now, times.after(after))
    return tuple(islice(due, limit))


def _is_late(times: Times, time: int, now: int) -> bool:
    """Return whether a minute has passed since a time, or half of the interval until the next."""
    following = times.next_after(time) or time + 2 * _SKIP_AFTER
    return now - time > max(min(_SKIP_AFTER, (following - time) // 2), _ON_TIME)
