"""Finds jobs that can never begin, because every slot has a task that waits for such a job.

A task usually frees its slot while it waits. One that runs in a worker process cannot.
"""

from __future__ import annotations

from collections.abc import Iterable

from holon_actors.distributed.coordinator.running_job import RunningJob
from holon_actors.distributed.scheduling import Lease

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

    def victim(self, now: float, all_leases: Iterable[Lease]) -> RunningJob | None:
        """Return the job that has to fail so that the others can go on, if there is one."""
        stuck = [job for job in self.jobs.values() if _waits_for_slot(job)]
        leases = _held_by_submitters(stuck, all_leases) if stuck else set()
        if not leases or leases != self._leases:
            self._leases, self._since = leases, now
        if now - self._since < _STILL_S:
            return None
        return next((job for job in reversed(stuck) if not job.opened.durable), stuck[-1])


def _waits_for_slot(job: RunningJob) -> bool:
    return job.tasks is not None and job.tasks.has_tasks and not job.tasks.leases


def _held_by_submitters(stuck: list[RunningJob], all_leases: Iterable[Lease]) -> set[int]:
    """Return the leases that fill the workers of some jobs, if all must be those of the tasks that
    have opened the jobs. Such a task may be any lease that is older than its job.
    """
    works = {job.tasks.work for job in stuck if job.tasks is not None}
    workers = {worker for work in works for worker in work.workers.values()}
    if any(worker.has_room() for worker in workers):
        return set()
    opened_at = max(job.opened_at for job in stuck)
    leases = {number for worker in workers for number in worker.leases}
    older = [lease for lease in all_leases if lease.began <= opened_at]
    are_all_waiting = len(older) <= len({job.submitter for job in stuck})
    return leases if are_all_waiting and leases <= {lease.number for lease in older} else set()
