"""The metrics of a coordinator."""

from __future__ import annotations

from holon_actors.distributed.coordinator.job_runner import JobRunner
from holon_actors.telemetry.metric_values import Metric, Readings

__all__ = ["METRICS", "read_coordinator"]

LEADS = Metric("holon_coordinator_leads", "gauge", "1 for the coordinator that leads.")
WORKERS = Metric("holon_workers", "gauge", "Workers that can be reached.")
SLOTS = Metric("holon_worker_slots", "gauge", "Batches that all workers run at a time.")
JOBS = Metric("holon_jobs_under_way", "gauge", "Jobs that have not ended.")
WAITING = Metric("holon_tasks_waiting", "gauge", "Tasks that no worker has begun.")
UNDER_WAY = Metric("holon_tasks_under_way", "gauge", "Tasks that are at workers.")

METRICS = (LEADS, WORKERS, SLOTS, JOBS, WAITING, UNDER_WAY)


def read_coordinator(runner: JobRunner | None, readings: Readings) -> None:
    """Add the numbers of workers, jobs and tasks. Only the coordinator that leads knows them: the
    others have no `runner`.
    """
    readings.add(LEADS, int(runner is not None))
    if runner is None:
        return
    scheduler = runner.scheduler
    workers, jobs = scheduler.workers.values(), scheduler.jobs.values()
    readings.add(WORKERS, len(workers))
    readings.add(SLOTS, sum(worker.slots for worker in workers))
    readings.add(JOBS, len(runner.jobs))
    readings.add(WAITING, sum(job.waiting.count + job.suspects.count for job in jobs))
    readings.add(UNDER_WAY, sum(lease.left.count for lease in scheduler.leases.values()))
