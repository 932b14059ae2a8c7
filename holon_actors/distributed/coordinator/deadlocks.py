"""Finds jobs that can never begin, because every slot has a task that waits for such a job.

A task usually frees its slot while it waits. One that runs in a worker process cannot.
"""

from __future__ import annotations

from holon_actors.distributed.coordinator.running_job import RunningJob

__all__ = ["Deadlocks", "deadlock_text"]

_STILL_S = 10.0  # for which nothing may have changed


def deadlock_text(flow: str) -> str:
    """Return what a job that can never begin is told."""
    return (
        f"flow {flow!r} cannot start: every slot of its workers has a task that waits for a job"
        " like this one. A task with process isolation keeps its slot while it waits, so run the"
        " waiting flow in a thread or as an async function"
    )


class Deadlocks:
    """The jobs that were opened by tasks that keep their slots."""

    def __init__(self) -> None:
        self.jobs: dict[str, RunningJob] = {}
        self._leases: set[int] = set()  # that had all slots when they were seen last
        self._since = 0.0

    def victim(self, now: float) -> RunningJob | None:
        """Return the job that has to fail so that the others can go on, if there is one."""
        stuck = [job for job in self.jobs.values() if job.tasks and not job.tasks.leases]
        works = [job.tasks.work for job in stuck if job.tasks and job.tasks.has_tasks]
        workers = {worker for work in works for worker in work.workers.values()}
        leases = {number for worker in workers for number in worker.leases}
        is_full = not any(worker.has_room() for worker in workers)
        if not is_full or len(leases) > len({job.submitter for job in stuck}):
            leases = set()
        if not leases or leases != self._leases:
            self._leases, self._since = leases, now
        return stuck[-1] if now - self._since >= _STILL_S else None
