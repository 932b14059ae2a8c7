"""The times of a schedule. They are integer microseconds since 1970, so that all engines agree."""

from __future__ import annotations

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
    """Yield the moments after `start`, in its time zone. One may repeat, and from the second pass
    of a repeated hour, some may lie in the first.
    """
    fields = expression.split()
    has_seconds = len(fields) == 6
    if not has_seconds or fields[1].startswith("*") or fields[2].startswith("*"):
        yield from CronSim(expression, start)
        return
    # `cronsim` treats only expressions without seconds as times of day.
    for local in CronSim(expression, start.replace(tzinfo=None)):
        moment = local.replace(tzinfo=start.tzinfo, fold=0)
        while _is_skipped(moment):
            moment = moment.replace(second=0) + timedelta(minutes=1)
        yield moment


def _is_skipped(moment: datetime) -> bool:
    return moment.astimezone(UTC).astimezone(moment.tzinfo) != moment


def time_of(seconds: float) -> int:
    """Return seconds as microseconds."""
    return round(seconds * SECOND)


def moment_of(time: int, zone: tzinfo = UTC) -> datetime:
    """Return a time as an aware `datetime`."""
    return (_EPOCH + timedelta(microseconds=time)).astimezone(zone)


def job_id_of(name: str, time: int) -> str:
    """Return the id of a schedule's job. It has a fraction of a second only if the time has."""
    digits = "microseconds" if time % 1_000 else "milliseconds" if time % SECOND else "seconds"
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
            if (found := round(moment.timestamp()) * SECOND) > time:
                yield (time := found)

    def next_after(self, time: int) -> int | None:
        """Return the first time that is later than `time`, if there is one."""
        return next(self.after(time), None)

    def between(self, after: int, until: int, limit: int) -> tuple[int, int]:
        """Return how many times are later than `after` and at most `until`, and the last of them
        (else `after`). The times of a cron expression are counted up to `limit`.
        """
        if self.every is not None:
            number = max(until // self.every - after // self.every, 0)
            return number, until // self.every * self.every if number else after
        number = 0
        last = after
        for time in self.after(after):
            if time > until or number == limit:
                break
            number = number + 1
            last = time
        while (time_after := self.next_after(last)) is not None and time_after <= until:
            later = self.next_after((time_after + until) // 2)  # a bisection
            if later is not None and later <= until:
                last = later
            else:
                last = time_after
                until = (time_after + until) // 2
        return number, last
