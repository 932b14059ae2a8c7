"""Schedules: one job for each time of a cron expression or an interval."""

from holon_actors.durable.schedules.schedule import Schedule
from holon_actors.durable.schedules.schedule_client import ScheduleClient
from holon_actors.durable.schedules.scheduler import Scheduler, declare
from holon_actors.durable.schedules.stored_scheduler import StoredScheduler

__all__ = [
    "Schedule",
    "ScheduleClient",
    "Scheduler",
    "StoredScheduler",
    "declare",
]
