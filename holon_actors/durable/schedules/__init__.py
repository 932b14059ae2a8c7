"""Schedules: one job for each time of a cron expression or an interval.

A schedule is *declared* in the code of an engine, or *stored* by `put_schedule`. It *fires* when it
creates the job for one of its times. `planning.py` decides which times get a job, and
`scheduler.py` writes those jobs.
"""

from typing import TYPE_CHECKING

from holon_actors.durable.schedules.schedule import Schedule
from holon_actors.durable.schedules.schedule_client import NamedFlow, ScheduleClient, declare
from holon_actors.util.lazy_names import on_first_use

if TYPE_CHECKING:
    from holon_actors.durable.schedules.scheduler import Scheduler, StoredScheduler
else:
    __getattr__, __dir__ = on_first_use(__name__)

__all__ = ["NamedFlow", "Schedule", "ScheduleClient", "Scheduler", "StoredScheduler", "declare"]
