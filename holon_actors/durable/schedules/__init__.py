"""Schedules: one job for each time of a cron expression or an interval."""

from holon_actors.durable.schedules.schedule import Schedule
from holon_actors.durable.schedules.scheduler import Scheduler, declare

__all__ = [
    "Schedule",
    "Scheduler",
    "declare",
]
