"""The jobs and the workers of one flow."""

from __future__ import annotations

from bisect import insort
from collections import deque

from holon_actors.distributed.scheduling.job_tasks import JobTasks
from holon_actors.distributed.scheduling.worker import WorkerLoad
from holon_actors.mesh.balancing.hash_ring import HashRing
from holon_actors.mesh.balancing.member import Member
from holon_actors.mesh.balancing.pool import Pool

__all__ = ["FlowWork"]


class FlowWork:
    """Jobs that wait for workers, and the workers that can do them.

    Jobs with the same priority take turns, one batch each.
    """

    __slots__ = ("_lines", "_priorities", "pool", "ring", "slots", "workers")

    def __init__(self) -> None:
        self.pool = Pool((0, 0))  # of the workers that have room
        self.ring = HashRing()
        self.workers: dict[str, WorkerLoad] = {}
        self.slots = 0  # of all workers
        self._lines: dict[int, deque[JobTasks]] = {}  # by priority
        self._priorities: list[int] = []  # the lowest first

    def add_worker(self, worker: WorkerLoad, member: Member) -> None:
        """Let a worker take tasks of this flow."""
        self.workers[worker.name] = worker
        self.slots += worker.slots
        self.ring.add(member)

    def remove_worker(self, worker: WorkerLoad, member: Member) -> None:
        """Let a worker take no more."""
        if self.workers.pop(worker.name, None) is not None:
            self.slots -= worker.slots
            self.ring.remove(member)
            self.pool.leave_out(member)

    def put(self, job: JobTasks) -> None:
        """Let a job wait for its turn."""
        priority = job.plan.priority
        line = self._lines.get(priority)
        if line is None:
            line = self._lines[priority] = deque()
            insort(self._priorities, priority)
        line.append(job)
        job.is_queued = True

    def priority(self) -> int | None:
        """Return the highest priority of the jobs that wait, or None if no job waits."""
        return self._priorities[-1] if self._priorities else None

    def next_job(self) -> JobTasks:
        """Remove and return the job whose turn it is. There must be one."""
        priority = self._priorities[-1]
        line = self._lines[priority]
        job = line.popleft()
        job.is_queued = False
        if not line:
            del self._lines[priority]
            self._priorities.pop()
        return job
