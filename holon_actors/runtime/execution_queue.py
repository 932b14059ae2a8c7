"""The queue of waiting jobs, ordered by priority with ageing. Jobs of equal priority start in the
order of their arrival.

The rank of a job is its time of arrival, minus `ageing_s` for each level of priority. One level
therefore counts as much as `ageing_s` seconds of waiting, and a steady stream of urgent jobs can
delay a less urgent one only for a limited time. The ranks of two jobs never change relative to each
other, so ageing costs nothing.
"""

from __future__ import annotations

import heapq
from collections import deque
from typing import Generic, Protocol, TypeVar

__all__ = ["ExecutionQueue", "Queueable"]

_STALE_MIN = 64  # number of withdrawn entries below which the heap is not rebuilt


class Queueable(Protocol):
    """The fields that the queue keeps on each job."""

    rank: tuple[float, int] | None  # the job's position, kept for `put_back`
    waiting: bool  # True while the job is in the queue


J = TypeVar("J", bound=Queueable)


class ExecutionQueue(Generic[J]):
    """The waiting jobs.

    Jobs of normal priority arrive in the order of their rank, so they are kept in a deque
    (`_fifo`). All other jobs, with another priority or put back, are on a heap. The next job is the
    lower of the first two ranks.

    Invariant: `len(queue)` is the number of entries in deque and heap whose job is waiting.
    """

    __slots__ = ("_ageing_s", "_fifo", "_heap", "_live", "_sequence")

    def __init__(self, ageing_s: float) -> None:
        self._ageing_s = ageing_s
        self._fifo: deque[J] = deque()
        self._heap: list[tuple[tuple[float, int], J]] = []
        self._sequence = 0
        self._live = 0

    def __len__(self) -> int:
        return self._live

    def push(self, job: J, level: int, now: float) -> None:
        """Add a job that arrived at `now`. A higher `level` starts earlier."""
        assert not job.waiting
        self._sequence += 1
        job.rank = rank = (now - level * self._ageing_s, self._sequence)
        job.waiting = True
        self._live += 1
        fifo = self._fifo
        if level == 0 and (not fifo or rank > _rank(fifo[-1])):
            fifo.append(job)
        else:
            heapq.heappush(self._heap, (rank, job))

    def give_rank(self, job: J, level: int, now: float) -> None:
        """Give a job its position without adding it. `put_back` adds it there."""
        self._sequence += 1
        job.rank = (now - level * self._ageing_s, self._sequence)

    def put_back(self, job: J) -> None:
        """Return a job that has not started to its former position."""
        assert not job.waiting
        job.waiting = True
        self._live += 1
        heapq.heappush(self._heap, (_rank(job), job))

    def peek(self) -> J | None:
        """Return the next job without removing it."""
        fifo, heap = self._fifo, self._heap
        while heap and not heap[0][1].waiting:
            heapq.heappop(heap)
        while fifo and not fifo[0].waiting:
            fifo.popleft()
        if heap and (not fifo or heap[0][0] < _rank(fifo[0])):
            return heap[0][1]
        return fifo[0] if fifo else None

    def pop(self) -> J | None:
        """Remove and return the next job."""
        job = self.peek()
        if job is None:
            return None
        if self._fifo and self._fifo[0] is job:
            self._fifo.popleft()
        else:
            heapq.heappop(self._heap)
        job.waiting = False
        self._live -= 1
        return job

    def withdraw(self, job: J) -> bool:
        """Remove a job. Returns False if it was not in the queue."""
        if not job.waiting:
            return False
        job.waiting = False
        self._live -= 1
        # The entry stays until it comes first, or until more entries are withdrawn than waiting.
        if len(self._heap) + len(self._fifo) > 2 * self._live + _STALE_MIN:
            self._heap = [entry for entry in self._heap if entry[1].waiting]
            heapq.heapify(self._heap)
            self._fifo = deque(job for job in self._fifo if job.waiting)
        return True


def _rank(job: Queueable) -> tuple[float, int]:
    assert job.rank is not None
    return job.rank
