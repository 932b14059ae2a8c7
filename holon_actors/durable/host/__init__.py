"""Runs the jobs that an engine has claimed: their code, steps, waits and writes."""

from holon_actors.durable.host.checking import check_job
from holon_actors.durable.host.job_runner import JobRunner, StagedWatcher
from holon_actors.durable.host.preparation import prepare_steps
from holon_actors.durable.host.services import Report, TimeSlice

__all__ = ["JobRunner", "Report", "StagedWatcher", "TimeSlice", "check_job", "prepare_steps"]
