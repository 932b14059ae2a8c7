"""Computes the times of a schedule, and the ids of its jobs.

A schedule has a cron expression or an interval. A *time* is an integer number of microseconds since
1970, so that all engines compute exactly the same ones. A *moment* is a time as an aware
`datetime`. A job's id has its time, so engines that fire the same time create only one job.
"""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta, tzinfo
from itertools import count
from zoneinfo import ZoneInfo

from cronsim import CronSim

SECOND = 1_000_000
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)
_TIME = re.compile(r"\d{4}-\d\d-\d\dT[\d:.]+Z")


def moments_after(expression: str, start: datetime) -> Iterator[datetime]:
    """Yield the moments of a cron expression after `start`, in the time zone of `start`.

    A moment may be yielded twice. If `start` is in the second pass of an hour that a change of the
    clocks repeats, some moments may lie in the first pass.
    """
    fields = expression.split()
    has_seconds = len(fields) == 6
    minute_and_hour = fields[1:3]
    if not has_seconds or any(field.startswith("*") for field in minute_and_hour):
        yield from CronSim(expression, start)
        return
    # `cronsim` handles a change of the clocks for a fixed time of day only if the expression has no
    # seconds. So this iterates over local times, and moves a skipped one past the gap.
    for local in CronSim(expression, start.replace(tzinfo=None)):
        moment = local.replace(tzinfo=start.tzinfo, fold=0)
        while _is_skipped(moment):
            moment = moment.replace(second=0) + timedelta(minutes=1)
        yield moment


def _is_skipped(moment: datetime) -> bool:
    """Return whether a local time does not exist, because the clocks were set forward."""
    return moment.astimezone(UTC).astimezone(moment.tzinfo) != moment


def time_of(seconds: float) -> int:
    """Return seconds as microseconds."""
    return round(seconds * SECOND)


def moment_of(time: int, zone: tzinfo = UTC) -> datetime:
    """Return a time as an aware `datetime`."""
    return (_EPOCH + timedelta(microseconds=time)).astimezone(zone)


def job_id_of(name: str, time: int) -> str:
    """Return the id of a schedule's job. It has a fraction of a second only if the time has."""
    if time % 1_000:
        digits = "microseconds"
    elif time % SECOND:
        digits = "milliseconds"
    else:
        digits = "seconds"
    return f"{name}@{moment_of(time).replace(tzinfo=None).isoformat(timespec=digits)}Z"


def schedule_of(job_id: str) -> str | None:
    """Return the name of the schedule that could give a job this id, or None."""
    name, _, time = job_id.rpartition("@")
    return name if name and _TIME.fullmatch(time) else None


@dataclass(frozen=True, slots=True)
class Times:
    """The times of a cron expression in a time zone, or the multiples of `every`."""

    cron: str | None
    every: int | None
    tz: str = "UTC"

    @property
    def zone(self) -> tzinfo:
        """The time zone. UTC needs no time zone database."""
        return UTC if self.tz == "UTC" else ZoneInfo(self.tz)

    @property
    def expression(self) -> str:
        """The cron expression, or a string such as "every 10s"."""
        if self.every is None:
            return self.cron or ""
        units = {"d": 86_400 * SECOND, "h": 3_600 * SECOND, "m": 60 * SECOND, "s": SECOND}
        for unit, size in units.items():
            if self.every % size == 0:
                return f"every {self.every // size}{unit}"
        return f"every {self.every / 1_000:.15g}ms"

    def after(self, time: int) -> Iterator[int]:
        """Yield the times that are later than `time`, in order."""
        if self.every is not None:
            yield from count((time // self.every + 1) * self.every, self.every)
            return
        for moment in moments_after(self.expression, moment_of(time, self.zone)):
            # From the second pass of a repeated hour, `cronsim` may return a time of the first.
            next_time = round(moment.timestamp()) * SECOND
            if next_time > time:
                time = next_time
                yield time

    def next_after(self, time: int) -> int | None:
        """Return the first time that is later than `time`, if there is one."""
        return next(self.after(time), None)

    def between(self, after: int, until: int, limit: int) -> tuple[int, int]:
        """Return how many times are later than `after` and at most `until`, and the last of them
        (else `after`). The times of a cron expression are counted up to `limit`.
        """
        if self.every is not None:
            time_count = max(until // self.every - after // self.every, 0)
            if not time_count:
                return 0, after
            return time_count, until // self.every * self.every
        time_count = 0
        last = after
        for time in self.after(after):
            if time > until or time_count == limit:
                break
            time_count = time_count + 1
            last = time
        # If counting has stopped at the limit, a bisection finds the last time.
        while True:
            time_after = self.next_after(last)
            if time_after is None or time_after > until:
                break
            later = self.next_after((time_after + until) // 2)
            if later is not None and later <= until:
                last = later
            else:
                last = time_after
                until = (time_after + until) // 2
        return time_count, last
