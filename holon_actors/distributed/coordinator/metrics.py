"""The metrics of a coordinator."""

from __future__ import annotations

from holon_actors.distributed.coordinator.job_runner import JobRunner
from holon_actors.telemetry.metric_values import Metric, Readings

LEADS = Metric("holon_coordinator_leads", "gauge", "1 if this coordinator is the leader.")
WORKERS = Metric("holon_workers", "gauge", "Reachable workers.")
SLOTS = Metric("holon_worker_slots", "gauge", "Batches that all workers can run concurrently.")
JOBS = Metric("holon_jobs_under_way", "gauge", "Jobs that have not finished.")
WAITING = Metric("holon_tasks_waiting", "gauge", "Tasks that no worker has started.")
UNDER_WAY = Metric("holon_tasks_under_way", "gauge", "Tasks in flight on workers.")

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
