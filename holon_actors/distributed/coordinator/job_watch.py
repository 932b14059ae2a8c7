"""Finds jobs that have waited too long, without looking at all of them."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from heapq import heapify, heappop, heappush
from math import inf

from holon_actors.distributed.coordinator.running_job import RunningJob
from holon_actors.distributed.scheduling.flow_work import FlowWork

__all__ = ["JobWatch"]

_SPARE = 64

_Key = tuple[FlowWork, float | None, bool, bool]  # jobs with one key wait equally long for workers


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

    def starved(self, now: float, patience_s: Callable[[RunningJob], float]) -> list[RunningJob]:
        """Return the jobs that no worker could run for as long as they wait."""
        return [job for key in self._flows for job in self._starved_of(key, now, patience_s)]

    def _starved_of(
        self, key: _Key, now: float, patience_of: Callable[[RunningJob], float]
    ) -> Iterator[RunningJob]:
        jobs = self._flows[key].values()
        if key[0].workers:
            self._starved.pop(key, None)
            return
        since = self._starved.setdefault(key, now)
        patience_s = patience_of(next(iter(jobs)))
        if now - since < patience_s:
            return
        for job in jobs:
            if now - job.opened_at < patience_s:
                return
            yield job


def _key(job: RunningJob) -> _Key:
    assert job.tasks is not None
    opened = job.opened
    return job.tasks.work.whole, opened.wait_for_workers_s, opened.durable, job.submitter is None
