"""Answers the questions of `holon jobs` and the dashboard about the jobs of a coordinator.

A job is in one of three places. While it runs, it is a `RunningJob`. A submitted job is also in the
store, and stays there after its end. Any other job is remembered here for a while after its end.

Running jobs have times of the monotonic clock. Adding `shift_s` gives seconds since 1970.
"""

from collections import deque
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from heapq import merge, nlargest
from itertools import islice
from operator import attrgetter, itemgetter
from typing import Any, NamedTuple

from holon_actors.actors.remote.error_codec import rebuild, remote_traceback
from holon_actors.distributed.coordinator.job_store import JobStore
from holon_actors.distributed.coordinator.running_job import (
    JobLog,
    JobTimes,
    RunningJob,
    lines_from,
)
from holon_actors.distributed.coordinator.stored_jobs import StoredJob
from holon_actors.distributed.messages import JobEnded
from holon_actors.distributed.reports import JobDetails, JobPage, JobTrace
from holon_actors.jobs import JobInfo

# A search lets other work run after this many jobs, which take about 2 ms.
_SEARCHED_MAX = 5_000
# Of the ended jobs that were not submitted, this many failed ones and as many others are kept.
_RECENT_MAX = 100


class _Ended(NamedTuple):
    """What is kept of a job that was not submitted: nothing of its input and results."""

    end: JobEnded
    flow: str
    priority: int
    done: int
    total: int | None
    opened_at: float
    ended_at: float
    times: JobTimes | None
    log: JobLog | None


@dataclass(eq=False, repr=False)
class JobReports:
    """Describes the jobs that run, and the durable ones that have finished.

    `jobs` also has those whose end is not stored yet. They count as running until it is.
    """

    # The jobs that have not ended, or whose end is not stored yet, by id.
    _jobs: Mapping[str, RunningJob]
    _store: JobStore
    _clock: Callable[[], float]
    _wall: Callable[[], float]
    # The failed jobs that were not submitted, oldest first.
    _failed: deque[_Ended] = field(default_factory=lambda: deque(maxlen=_RECENT_MAX))
    # The done and cancelled jobs that were not submitted, oldest first.
    _others: deque[_Ended] = field(default_factory=lambda: deque(maxlen=_RECENT_MAX))
    # The ids of the jobs that have failed under this leader, in the order of their ends.
    _failed_ids: deque[str] = field(default_factory=lambda: deque(maxlen=_RECENT_MAX))

    def note_failure(self, job_id: str) -> None:
        """Note that a job of any kind has failed."""
        self._failed_ids.append(job_id)

    def list_last_failed(self, most: int) -> JobPage:
        """Return the jobs that have failed last under this leader, the latest first."""
        infos = map(self._info, dict.fromkeys(reversed(self._failed_ids)))
        failed = [info for info in infos if info is not None and info.status == "failed"]
        has_more = len(failed) > most or len(self._failed_ids) == _RECENT_MAX
        return JobPage(failed[:most], has_more)

    def note_end(self, job: RunningJob, end: JobEnded) -> None:
        """Remember a job that the store does not keep, for a while."""
        opened = job.opened
        ended = _Ended(
            end=end,
            flow=opened.flow,
            priority=opened.priority,
            done=job.told,
            total=job.input.total,
            opened_at=job.opened_at,
            ended_at=self._clock(),
            times=job.times,
            log=job.log,
        )
        history = self._failed if end.status == "failed" else self._others
        history.append(ended)

    def search(self, text: str, status: str, offset: int, most: int) -> Iterator[JobPage | None]:
        """Find the jobs with `text` in their id or flow, and with `status` unless it is "". Yields
        None whenever the caller should let other work go first, and at last the page.
        """
        text = text.casefold()
        matches = list[JobInfo]()
        for number, (_, job_id, flow, job_status) in enumerate(self._summaries(status), 1):
            has_status = not status or job_status == status
            is_match = has_status and (text in job_id.casefold() or text in flow.casefold())
            if is_match and offset > 0:
                offset -= 1
            elif is_match:
                info = self._info(job_id)  # The job may be gone since the search began.
                if info is not None and len(matches) >= most:
                    yield JobPage(matches, True)
                    return
                if info is not None:
                    matches.append(info)
            if number % _SEARCHED_MAX == 0:
                yield None
        yield JobPage(matches, False)

    def _summaries(self, status: str) -> Iterator[tuple[float, str, str, str]]:
        """Yield the start, id, flow and status of each job, the newest first."""
        shift_s = self._wall() - self._clock()
        table = self._store.table.jobs
        # If several jobs had one id, the later entry replaces the earlier one.
        latest = {}
        for ended in (*self._others, *self._failed):
            latest[ended.end.job] = (ended.opened_at, ended.flow, ended.end.status)
        for job_id, job in self._jobs.items():
            latest[job_id] = (job.opened_at, job.opened.flow, "running")
        unstored = [
            (opened_at + shift_s, job_id, flow, job_status)
            for job_id, (opened_at, flow, job_status) in latest.items()
            if job_id not in table
        ]
        unstored.sort(reverse=True)
        return merge(unstored, table.summaries(status), key=itemgetter(0), reverse=True)

    def _info(self, job_id: str) -> JobInfo | None:
        shift_s = self._wall() - self._clock()
        job = self._jobs.get(job_id)
        if job is not None:
            return self._of_running(job, shift_s)
        stored = self._store.table.jobs.get(job_id)
        if stored is not None:
            return _of_stored(stored)
        ended = self._recent(job_id)
        return None if ended is None else _of_ended(ended, shift_s)

    def _recent(self, job_id: str) -> _Ended | None:
        history = (*self._others, *self._failed)
        return next((ended for ended in reversed(history) if ended.end.job == job_id), None)

    def _recent_details(self, job_id: str, log_from: int) -> JobDetails | None:
        ended = self._recent(job_id)
        if ended is None:
            return None
        trace = JobTrace(ended.ended_at - ended.opened_at, 0.0, 0.0, 0, [])
        if ended.times is not None:
            trace = ended.times.trace(ended.opened_at)
        info = _of_ended(ended, self._wall() - self._clock())
        log = ended.log or JobLog()
        lines = lines_from(log_from, log.lines, log.count)
        end = ended.end
        return JobDetails(
            info, trace, lines, _traceback(end.error), log.count, end.task, end.worker
        )

    def newest(self, most: int, status: str = "") -> list[JobInfo]:
        """Return the newest jobs, the newest first: those with `status`, unless it is empty."""
        shift_s = self._wall() - self._clock()
        table = self._store.table.jobs
        stored = table.with_status(status) if status else reversed(table)
        ended = (job_id for job_id in stored if job_id not in self._jobs)
        in_flight = self._jobs.values() if status in ("", "running") else ()
        running = nlargest(most, in_flight, key=attrgetter("opened_at"))
        infos = [self._of_running(job, shift_s) for job in running]
        infos += [_of_stored(table[job_id]) for job_id in islice(ended, max(0, most))]
        return nlargest(most, infos, key=attrgetter("accepted_at"))

    def details(self, job_id: str, log_from: int = 0, *, recent: bool = False) -> JobDetails | None:
        """Return all that is known of a job, with its log from the line `log_from` on. With
        `recent`, it may be one that has ended and was not submitted.
        """
        job = self._jobs.get(job_id)
        if job is not None:
            info = self._of_running(job, self._wall() - self._clock())
            log = job.log or JobLog()
            lines = lines_from(log_from, log.lines, log.count)
            return JobDetails(info, self.trace(job), lines, "", log.count)
        stored = self._store.table.jobs.get(job_id)
        if stored is None:
            return self._recent_details(job_id, log_from) if recent else None
        trace = stored.trace or JobTrace(0.0, 0.0, 0.0, 0, [])
        logged = max(stored.logged, len(stored.log))
        lines = lines_from(log_from, stored.log, logged)
        info = _of_stored(stored)
        traceback = _traceback(stored.error)
        return JobDetails(info, trace, lines, traceback, logged, stored.task, stored.worker)

    def trace(self, job: RunningJob) -> JobTrace:
        """Return where the time of a job has gone until now."""
        if job.times is None:
            return JobTrace(self._clock() - job.opened_at, 0.0, 0.0, 0, [])
        return job.times.trace(job.opened_at)

    def _of_running(self, job: RunningJob, shift_s: float) -> JobInfo:
        opened = job.opened
        stored = self._store.table.jobs.get(opened.id)
        accepted_at = stored.accepted_at if stored else job.opened_at + shift_s
        retries = 0 if job.times is None else job.times.retries
        return JobInfo(
            id=opened.id,
            flow=opened.flow,
            status="running",
            done=job.told,
            total=job.input.total,
            priority=opened.priority,
            durable=opened.durable,
            accepted_at=accepted_at,
            retries=retries,
        )


def _text_of(described: list[Any] | None) -> str:
    if described is None:
        return ""
    _, type_name, text, *_ = described
    _, _, class_name = type_name.rpartition(".")
    return f"{class_name}: {text}"


def _traceback(described: list[Any] | None) -> str:
    return "" if described is None else remote_traceback(rebuild(described))


def _of_ended(job: _Ended, shift_s: float) -> JobInfo:
    return JobInfo(
        id=job.end.job,
        flow=job.flow,
        status=job.end.status,
        done=job.done,
        total=job.total,
        priority=job.priority,
        accepted_at=job.opened_at + shift_s,
        finished_at=job.ended_at + shift_s,
        retries=0 if job.times is None else job.times.retries,
        error=_text_of(job.end.error),
    )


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
        error=_text_of(job.error),
    )
