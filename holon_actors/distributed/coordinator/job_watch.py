"""Finds the jobs that need attention because time has passed.

`Deadlocks` finds jobs that can never start, `Retention` ended jobs that are to be forgotten, and
`JobWatch` jobs that are past their timeout or have waited too long for a worker.

A *slot* of a worker runs one batch of tasks at a time, and an *assignment* is a batch while one
worker has it. A `FlowWork` has the workers that can run a job. A job is *starved* if there are
none.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from heapq import heapify, heappop, heappush
from itertools import chain
from math import inf
from operator import itemgetter
from typing import NamedTuple

from holon_actors.distributed.coordinator.running_job import RunningJob
from holon_actors.distributed.coordinator.stored_jobs import StoredJobs
from holon_actors.distributed.scheduling import Assignment, SchedulingSettings
from holon_actors.distributed.scheduling.flow_work import FlowWork

# A deadlock is reported once the same tasks have filled all slots for this long.
_STILL_S = 10.0

# The heap of deadlines is rebuilt when it has this many entries more than twice the jobs.
_SPARE = 64

# Jobs with the same key wait equally long for workers. See `_key` for its parts.
_Key = tuple[FlowWork, float | None, bool, bool]


def deadlock_text(flow: str) -> str:
    """Return the error message for a job that can never start."""
    return (
        f"flow {flow!r} cannot start: every slot of its workers has a task that waits for a job"
        " like this one. A task with process isolation keeps its slot while it waits, so run the"
        " waiting flow in a thread or as an async function"
    )


class Deadlocks:
    """Finds jobs that can never start, because every slot has a task that waits for such a job.

    A task usually frees its slot while it waits, but one that runs in a worker process cannot.
    `jobs` has the jobs that were opened by such tasks.
    """

    def __init__(self) -> None:
        self.jobs: dict[str, RunningJob] = {}
        # The assignments that filled all slots at the last check.
        self._assignments: set[int] = set()
        # Since when `_assignments` has not changed.
        self._since = 0.0

    def victim(self, now: float, all_assignments: Iterable[Assignment]) -> RunningJob | None:
        """Return the job that has to fail so that the others can go on, if there is one."""
        stuck = [job for job in self.jobs.values() if _waits_for_slot(job)]
        assignments = _held_by_submitters(stuck, all_assignments) if stuck else set()
        if not assignments or assignments != self._assignments:
            self._assignments = assignments
            self._since = now
        if now - self._since < _STILL_S:
            return None
        return next((job for job in reversed(stuck) if not job.opened.durable), stuck[-1])


def _waits_for_slot(job: RunningJob) -> bool:
    return job.tasks is not None and job.tasks.has_tasks and not job.tasks.assignments


def _held_by_submitters(stuck: list[RunningJob], all_assignments: Iterable[Assignment]) -> set[int]:
    """Return the numbers of the assignments that block the `stuck` jobs, or an empty set if this is
    not certainly a deadlock.

    It is unknown which assignment has the task that opened a stuck job, only that the assignment is
    older than the job. If there are no more such older assignments than submitters, each of them
    must be waiting for a stuck job. It is a deadlock if these assignments fill all workers of those
    jobs.
    """
    works = {job.tasks.work for job in stuck if job.tasks is not None}
    workers = set(chain.from_iterable(work.workers.values() for work in works))
    if any(worker.has_capacity() for worker in workers):
        return set()
    opened_at = max(job.opened_at for job in stuck)
    assignments = set(chain.from_iterable(worker.assignments for worker in workers))
    older = {assignment.number for assignment in all_assignments if assignment.started <= opened_at}
    submitters = {job.submitter for job in stuck}
    are_all_waiting = len(older) <= len(submitters)
    return assignments if are_all_waiting and assignments <= older else set()


class Retention:
    """Knows the jobs that have ended, in the order of their ends.

    The last one is kept for its whole time, however large its results are.
    """

    def __init__(self, settings: SchedulingSettings, jobs: StoredJobs) -> None:
        self._settings = settings
        self._ended: deque[tuple[float, str, int]] = deque()  # when, id, and size in bytes
        self._bytes = 0
        ends = []
        for job_id in jobs:
            end = jobs.end_of(job_id)
            if end is not None:
                ended_at, size = end
                ends.append((ended_at, job_id, size))
        for ended_at, job_id, size in sorted(ends, key=itemgetter(0)):
            self.add(job_id, ended_at, size)

    def add(self, job_id: str, ended_at: float, size: int) -> None:
        """Record that a job has ended, with results of so many bytes."""
        self._bytes += size
        self._ended.append((ended_at, job_id, size))

    def due(self, now: float) -> Iterator[tuple[str, float]]:
        """Remove and yield the jobs to forget, with their ends. Times are in seconds since 1970."""
        settings = self._settings
        ended = self._ended
        while ended:
            ended_at, job_id, size = ended[0]
            too_many = len(ended) > settings.keep_max or self._bytes > settings.keep_bytes_max
            is_expired = now - ended_at >= settings.keep
            must_make_room = too_many and len(ended) > 1
            if not is_expired and not must_make_room:
                return
            ended.popleft()
            self._bytes -= size
            yield job_id, ended_at


class _Deadline(NamedTuple):
    until: float
    number: int  # This breaks ties, as jobs cannot be compared.
    job: RunningJob


class JobWatch:
    """Knows the time limits of jobs, and the jobs of each flow, the oldest first."""

    def __init__(self) -> None:
        self._limits: list[_Deadline] = []  # a heap, with the earliest deadline first
        # The `number` of the last `_Deadline`.
        self._number = 0
        self._count = 0  # how many jobs are watched
        self._flows: dict[_Key, dict[str, RunningJob]] = {}
        self._starved: dict[_Key, float] = {}  # since when the jobs of a key have had no worker

    def add(self, job: RunningJob) -> None:
        """Watch a job whose tasks may run from now on."""
        self._flows.setdefault(_key(job), {})[job.opened.id] = job
        self._count += 1
        if job.until < inf:
            self._number += 1
            heappush(self._limits, _Deadline(job.until, self._number, job))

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
        # Removing an entry from the middle of a heap is slow, so the job is only marked.
        job.until = inf
        if self._limits and self._limits[0].job is job:
            heappop(self._limits)
        if len(self._limits) > 2 * self._count + _SPARE:
            self._limits = [limit for limit in self._limits if limit.job.until < inf]
            heapify(self._limits)

    def late(self, now: float) -> list[RunningJob]:
        """Return the jobs whose time is over."""
        late = []
        while self._limits and self._limits[0].until <= now:
            _, _, job = heappop(self._limits)
            if job.until < inf:
                late.append(job)
        return late

    def starved(self, now: float, max_wait_s: Callable[[RunningJob], float]) -> list[RunningJob]:
        """Return the jobs that no worker could run for as long as they wait."""
        starved: list[RunningJob] = []
        for key in self._flows:
            starved.extend(self._starved_of(key, now, max_wait_s))
        return starved

    def _starved_of(
        self, key: _Key, now: float, max_wait_of: Callable[[RunningJob], float]
    ) -> Iterator[RunningJob]:
        """Yield the jobs with this key that have been without a worker for their longest wait."""
        jobs = self._flows[key].values()
        work, *_ = key
        if work.workers:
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
    """Return what decides how long a job waits for workers: which workers can run it, its own
    setting, whether it is durable, and whether another coordinator has accepted it.
    """
    assert job.tasks is not None
    opened = job.opened
    return job.tasks.work.whole, opened.wait_for_workers_s, opened.durable, job.submitter is None
