"""Which ended jobs are forgotten, so that the memory of coordinators stays bounded."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterator

from holon_actors.distributed.coordinator.stored_jobs import StoredJobs
from holon_actors.distributed.scheduling import SchedulingSettings

__all__ = ["Retention"]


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
        """Take in that a job has ended, with results of so many bytes."""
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
