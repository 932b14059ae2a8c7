"""The rows of schedules, in format 1."""

from __future__ import annotations

from dataclasses import dataclass

from holon_actors.durable.rows import keys
from holon_actors.durable.rows.layouts import Layout, Lease
from holon_actors.durable.rows.schedule_times import Times, job_id_of

__all__ = [
    "SCHEDULING",
    "ScheduleRow",
    "declared_by",
    "schedule_key",
]

# In `Lease.capabilities`: the cron expression, interval and time zone of each schedule, by name.
SCHEDULING = "schedules"


@dataclass(slots=True)
class ScheduleRow(Layout):
    """A schedule. This row guards the writes that create its jobs, and outlives them. Times are in
    microseconds.
    """

    name: str
    flow: str
    cron: str | None
    every: int | None
    tz: str
    decided: int  # no time up to this one gets a further job
    last: int | None = None  # the time of its last job
    missed: int = 0

    @property
    def times(self) -> Times:
        """The times of the schedule."""
        return Times(self.cron, self.every, self.tz)

    @property
    def last_job(self) -> str | None:
        """The id of its last job."""
        return None if self.last is None else job_id_of(self.name, self.last)


def schedule_key(name: str) -> bytes:
    """Return the key of a schedule's row."""
    return keys.SCHEDULES + keys.text(name)


def declared_by(lease: Lease, name: str) -> Times | None:
    """Return the times with which an engine declares a schedule, if it does."""
    found = lease.capabilities.get(SCHEDULING, {}).get(name)
    return None if found is None else Times(*found[:3])
