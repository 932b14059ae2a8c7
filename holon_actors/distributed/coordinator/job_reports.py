"""Describes the jobs of a coordinator that leads."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from heapq import nlargest
from itertools import islice
from operator import attrgetter
from typing import Any

from holon_actors.actors.remote.error_codec import rebuild, remote_traceback
from holon_actors.distributed.coordinator.job_log import JobLog, lines_from
from holon_actors.distributed.coordinator.job_store import JobStore
from holon_actors.distributed.coordinator.job_table import StoredJob
from holon_actors.distributed.coordinator.running_job import RunningJob
from holon_actors.distributed.reports import JobDetails, JobInfo, JobTrace

__all__ = ["JobReports"]


class JobReports:
    """Describes the jobs that run, and the durable ones that have finished.

    `jobs` also has those whose end is not stored yet. They count as running until it is.
    """

    def __init__(
        self,
        jobs: Mapping[str, RunningJob],
        store: JobStore,
        clock: Callable[[], float],
        wall: Callable[[], float],
    ) -> None:
        self._jobs = jobs
        self._store = store
        self._clock = clock
        self._wall = wall

    def newest(self, most: int) -> list[JobInfo]:
        """Return the newest jobs, the newest first."""
        shift_s = self._wall() - self._clock()
        table = self._store.table.jobs
        ended = (job_id for job_id in reversed(table) if job_id not in self._jobs)
        running = nlargest(most, self._jobs.values(), key=attrgetter("opened_at"))
        infos = [self._of_running(job, shift_s) for job in running]
        infos += [_of_stored(table[job_id]) for job_id in islice(ended, max(0, most))]
        return nlargest(most, infos, key=attrgetter("accepted_at"))

    def details(self, job_id: str, log_from: int = 0) -> JobDetails | None:
        """Return all that is known of a job, with its log from the line `log_from` on."""
        job = self._jobs.get(job_id)
        if job is not None:
            info = self._of_running(job, self._wall() - self._clock())
            log = job.log or JobLog()
            lines = lines_from(log_from, log.lines, log.count)
            return JobDetails(info, self.trace(job), lines, "", log.count)
        stored = self._store.table.jobs.get(job_id)
        if stored is None:
            return None
        trace = stored.trace or JobTrace(0.0, 0.0, 0.0, 0, [])
        traceback = "" if stored.error is None else remote_traceback(rebuild(stored.error))
        logged = max(stored.logged, len(stored.log))
        lines = lines_from(log_from, stored.log, logged)
        return JobDetails(_of_stored(stored), trace, lines, traceback, logged)

    def trace(self, job: RunningJob) -> JobTrace:
        """Return where the time of a job has gone until now."""
        if job.times is None:
            return JobTrace(self._clock() - job.opened_at, 0.0, 0.0, 0, [])
        return job.times.trace(job.opened_at)

    def _of_running(self, job: RunningJob, shift_s: float) -> JobInfo:
        opened = job.opened
        stored = self._store.table.jobs.get(opened.id)
        return JobInfo(
            id=opened.id,
            flow=opened.flow,
            status="running",
            done=job.told,
            total=job.input.total,
            priority=opened.priority,
            durable=opened.durable,
            accepted_at=stored.accepted_at if stored else job.opened_at + shift_s,
            retries=0 if job.times is None else job.times.retries,
        )


def _text_of(described: list[Any]) -> str:
    _, type_name, text, *_ = described
    return f"{type_name.rpartition('.')[2]}: {text}"


def _of_stored(job: StoredJob) -> JobInfo:
    return JobInfo(
        id=job.opened.id,
        flow=job.opened.flow,
        status=job.status,
        done=job.done.count,
        total=job.total,
        priority=job.opened.priority,
        durable=True,
        accepted_at=job.accepted_at,
        finished_at=job.finished_at,
        retries=0 if job.trace is None else job.trace.retries,
        error="" if job.error is None else _text_of(job.error),
    )
