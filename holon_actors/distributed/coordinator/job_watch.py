"""Finds the jobs that have waited too long, can never start, or are to be forgotten."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from heapq import heapify, heappop, heappush
from math import inf

from holon_actors.distributed.coordinator.running_job import RunningJob
from holon_actors.distributed.coordinator.stored_jobs import StoredJobs
from holon_actors.distributed.scheduling import Lease, SchedulingSettings
from holon_actors.distributed.scheduling.flow_work import FlowWork

_STILL_S = 10.0  # for which nothing may have changed

_SPARE = 64

_Key = tuple[FlowWork, float | None, bool, bool]  # jobs with one key wait equally long for workers


# Finds jobs that can never start, because every slot has a task that waits for such a job.
#
# A task usually frees its slot while it waits. One that runs in a worker process cannot.


def deadlock_text(flow: str) -> str:
    """Return the error message for a job that can never start."""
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
    if any(worker.has_capacity() for worker in workers):
        return set()
    opened_at = max(job.opened_at for job in stuck)
    leases = {number for worker in workers for number in worker.leases}
    older = [lease for lease in all_leases if lease.started <= opened_at]
    are_all_waiting = len(older) <= len({job.submitter for job in stuck})
    return leases if are_all_waiting and leases <= {lease.number for lease in older} else set()


class Retention:
    """Knows the jobs that have ended, in the order of their ends.

    The last one is kept for its whole time, however large its results are.
    """

    def __init__(self, settings: SchedulingSettings, jobs: StoredJobs) -> None:
        self._settings = settings
        self._ended: deque[tuple[float, str, int]] = deque()  # when, id, and size in bytes
        self._bytes = 0
        ends = {job_id: end for job_id in jobs if (end := jobs.end_of(job_id)) is not None}
        for job_id in sorted(ends, key=lambda job_id: ends[job_id][0]):
            self.add(job_id, *ends[job_id])

    def add(self, job_id: str, at: float, size: int) -> None:
        """Record that a job has ended, with results of so many bytes."""
        self._bytes += size
        self._ended.append((at, job_id, size))

    def due(self, now: float) -> Iterator[tuple[str, float]]:
        """Remove and yield the jobs to forget, with their ends. Times are in seconds since 1970."""
        settings, ended = self._settings, self._ended
        while ended:
            at, job_id, size = ended[0]
            too_many = len(ended) > settings.keep_max or self._bytes > settings.keep_bytes_max
            if now - at < settings.keep and not (too_many and len(ended) > 1):
                return
            ended.popleft()
            self._bytes -= size
            yield job_id, at


class JobWatch:
    """Knows the time limits of jobs, and the jobs of each flow, the oldest first."""

    def __init__(self) -> None:
        self._limits: list[tuple[float, int, RunningJob]] = []  # a heap
        self._number = 0
        self._count = 0
        self._flows: dict[_Key, dict[str, RunningJob]] = {}
        self._starved: dict[_Key, float] = {}  # without a worker, since when

    def add(self, job: RunningJob) -> None:
        """Watch a job whose tasks may run from now on."""
        self._flows.setdefault(_key(job), {})[job.opened.id] = job
        self._count += 1
        if job.until < inf:
            self._number += 1
            heappush(self._limits, (job.until, self._number, job))

    def remove(self, job: RunningJob) -> None:
        """Watch a job no longer."""
        if job.tasks is None:
            return
        key = _key(job)
        jobs = self._flows[key]
        del jobs[job.opened.id]
        self._count -= 1
        if not jobs:
            del self._flows[key]
            self._starved.pop(key, None)
        job.until = inf  # its place in the heap is of no use
        if self._limits and self._limits[0][2] is job:
            heappop(self._limits)
        if len(self._limits) > 2 * self._count + _SPARE:
            self._limits = [limit for limit in self._limits if limit[2].until < inf]
            heapify(self._limits)

    def late(self, now: float) -> list[RunningJob]:
        """Return the jobs whose time is over."""
        late = []
        while self._limits and self._limits[0][0] <= now:
            _, _, job = heappop(self._limits)
            if job.until < inf:
                late.append(job)
        return late

    def starved(self, now: float, max_wait_s: Callable[[RunningJob], float]) -> list[RunningJob]:
        """Return the jobs that no worker could run for as long as they wait."""
        return [job for key in self._flows for job in self._starved_of(key, now, max_wait_s)]

    def _starved_of(
        self, key: _Key, now: float, max_wait_of: Callable[[RunningJob], float]
    ) -> Iterator[RunningJob]:
        jobs = self._flows[key].values()
        if key[0].workers:
            self._starved.pop(key, None)
            return
        since = self._starved.setdefault(key, now)
        max_wait_s = max_wait_of(next(iter(jobs)))
        if now - since < max_wait_s:
            return
        for job in jobs:
            if now - job.opened_at < max_wait_s:
                return
            yield job


def _key(job: RunningJob) -> _Key:
    assert job.tasks is not None
    opened = job.opened
    return job.tasks.work.whole, opened.wait_for_workers_s, opened.durable, job.submitter is None
