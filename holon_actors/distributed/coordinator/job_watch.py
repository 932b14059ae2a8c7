"""Finds jobs that have waited too long, without looking at all of them."""

from __future__ import annotations

from collections.abc import Iterator
from heapq import heapify, heappop, heappush
from math import inf

from holon_actors.distributed.coordinator.running_job import RunningJob
from holon_actors.distributed.scheduling import FlowKey, Scheduler

__all__ = ["JobWatch"]

_SPARE = 64


class JobWatch:
    """Knows the time limits of jobs, and the jobs of each flow, the oldest first."""

    def __init__(self, scheduler: Scheduler) -> None:
        self._scheduler = scheduler
        self._limits: list[tuple[float, int, RunningJob]] = []  # a heap
        self._number = 0
        self._flows: dict[FlowKey, dict[str, RunningJob]] = {}
        self._starved: dict[FlowKey, float] = {}  # flows without a worker, since when

    def add(self, job: RunningJob) -> None:
        """Watch a job whose tasks may run from now on."""
        key = job.opened.flow, job.opened.version
        self._flows.setdefault(key, {})[job.opened.id] = job
        if job.until < inf:
            self._number += 1
            heappush(self._limits, (job.until, self._number, job))

    def remove(self, job: RunningJob) -> None:
        """Watch a job no longer."""
        key = job.opened.flow, job.opened.version
        jobs = self._flows.get(key, {})
        if jobs.pop(job.opened.id, None) is not None and not jobs:
            del self._flows[key]
            self._starved.pop(key, None)
        job.until = inf  # its place in the heap is of no use
        if self._limits and self._limits[0][2] is job:
            heappop(self._limits)
        if len(self._limits) > 2 * sum(map(len, self._flows.values())) + _SPARE:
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

    def starved(self, now: float, patience_s: float) -> list[RunningJob]:
        """Return the jobs whose flow no worker has had for so long."""
        return [job for key in self._flows for job in self._starved_of(key, now, patience_s)]

    def _starved_of(self, key: FlowKey, now: float, patience_s: float) -> Iterator[RunningJob]:
        if self._scheduler.has_workers(key):
            self._starved.pop(key, None)
            return
        since = self._starved.setdefault(key, now)
        if now - since < patience_s:
            return
        for job in self._flows[key].values():
            if now - job.opened_at < patience_s:
                return
            yield job
