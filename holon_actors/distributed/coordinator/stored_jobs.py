"""The jobs of a job table, by id.

A coordinator keeps thousands of finished jobs. As objects, each would add a dozen to every full run
of the garbage collector, which stops the coordinator. So those that cannot change are kept encoded.
"""

from __future__ import annotations

import marshal
import sys
from collections import deque
from collections.abc import Iterator, MutableMapping
from contextlib import suppress
from dataclasses import dataclass, field, fields, replace
from itertools import islice
from operator import attrgetter
from typing import Any, TypeVar

from holon_actors.distributed.messages import AddInput, OpenJob, Results
from holon_actors.distributed.packed import Packed, size_of
from holon_actors.distributed.plain_message import plain_message
from holon_actors.distributed.reports import JobTrace, LogLine, WorkerShare
from holon_actors.distributed.scheduling import Span, Spans

T = TypeVar("T")
_RECENT = 250  # finished jobs that stay objects, as they may be read soon
_ENCODED_MAX = 2**14  # bytes of results; there are few jobs with more
_NEWEST = 1_000  # jobs that are copied first, as most searches end within them

_FOR_TASKS = ("others", "context", "code", "composition")
_OPENED = [each.name for each in fields(OpenJob) if each.name not in _FOR_TASKS]
_OWN = ("accepted_at", "total", "status", "error", "finished_at", "task", "worker", "logged")
_OF_OPENED, _OF_JOB = attrgetter(*_OPENED), attrgetter(*_OWN)
_OF_TRACE = attrgetter("queued_s", "running_s", "transfer_s", "retries")
_OF_SHARE = attrgetter("worker", "tasks", "running_s")
_OF_LINE = attrgetter("at", "level", "logger", "text", "worker")

# When it ended, the size of its results, and the job; for searches its start, flow and status.
_Encoded = tuple[float, int, bytes, float, str, str]


@plain_message(name="holon.work.StoredResults")
class StoredResults:
    """Results of tasks in a row, of which the ranges in `fresh` count."""

    start: int
    stop: int
    fresh: list[tuple[int, int]]
    results: Packed | None
    kept: str = ""  # the key, if they are at a worker
    worker: str = ""
    code: str | None = None  # that has made them

    def for_client(self, job: str, wanted: int = 0, slots: int = 0) -> Results:
        """Return the message with these results for a client."""
        span = self.start, self.stop
        return Results(job, *span, self.fresh, self.results, wanted, bool(self.kept), slots)


@dataclass(slots=True)
class StoredJob:
    """A durable job."""

    opened: OpenJob
    input: list[AddInput]
    accepted_at: float
    total: int
    done: Spans = field(default_factory=Spans)
    results: list[StoredResults] = field(default_factory=list)
    status: str = "running"
    error: list[Any] | None = None
    finished_at: float | None = None
    trace: JobTrace | None = None
    log: list[LogLine] = field(default_factory=list)
    begun: list[Span] = field(default_factory=list)  # of tasks that may run once only
    task: int | None = None  # whose error it is
    worker: str = ""
    logged: int = 0  # lines, with those that are gone from `log`

    def result_bytes(self) -> int:
        """Return the size of the results that are here."""
        return sum(size_of(each.results) for each in self.results if each.results is not None)

    def unknown_tasks(self) -> list[int]:
        """Return tasks that may run once only, and may have run: the first of each span."""
        return [span[0] for each in self.begun for span in self.done.missing(*each)]

    def copy(self) -> StoredJob:
        """Return the job as it is now. What it holds is never changed, but for its sets."""
        done, results, begun = Spans(self.done), list(self.results), list(self.begun)
        return replace(self, done=done, results=results, begun=begun)

    def parts(self) -> list[Any]:
        """Return the job as plain values and messages."""
        return [
            self.opened,
            self.input,
            self.accepted_at,
            self.total,
            list(self.done),
            self.results,
            self.status,
            self.error,
            self.finished_at,
            self.trace,
            self.log,
            self.begun,
            self.task,
            self.worker,
            self.logged,
        ]

    @classmethod
    def from_parts(cls, parts: list[Any]) -> StoredJob:
        """Return the job that `parts` was made of. Those of other releases may have more of them
        or fewer.
        """
        opened, pieces, at, total, done, *others = parts[: len(fields(cls))]
        return cls(opened, pieces, at, total, Spans(done), *others)


class StoredJobs(MutableMapping[str, StoredJob]):
    """Jobs in the order in which they were accepted. A finished job may be a new object each
    time.
    """

    def __init__(self) -> None:
        self._jobs: dict[str, StoredJob | _Encoded] = {}
        self._recent: deque[str] = deque()
        self._undone: dict[str, None] = {}  # the ids of all but those that are done for good

    def note_finished(self, job_id: str) -> None:
        """Record that a job has ended."""
        if _is_done(self[job_id]):
            self._undone.pop(job_id, None)
        self._recent.append(job_id)
        if len(self._recent) > _RECENT:
            self._encode(self._recent.popleft())

    def _encode(self, job_id: str) -> None:
        job = self._jobs.get(job_id)
        if not isinstance(job, StoredJob) or job.finished_at is None or job.input:
            return  # with its input it may run again
        size = job.result_bytes()
        if size <= _ENCODED_MAX and all(map(_is_plain, job.results)):
            with suppress(ValueError):  # a string's type is a subclass of str
                names = sys.intern(str(job.opened.flow)), sys.intern(job.status)
                self._jobs[job_id] = job.finished_at, size, _encoded(job), job.accepted_at, *names

    def changeable(self, job_id: str) -> StoredJob | None:
        """Return a job, unless it is known that it cannot change."""
        job = self._jobs.get(job_id)
        return job if isinstance(job, StoredJob) else None

    def running(self) -> list[str]:
        """Return the ids of the jobs that have not ended."""
        jobs = self._jobs.items()
        return [key for key, job in jobs if isinstance(job, StoredJob) and job.status == "running"]

    def end_of(self, job_id: str) -> tuple[float, int] | None:
        """Return when a job has ended, and the size of its results; or None."""
        job = self._jobs.get(job_id)
        if isinstance(job, tuple):
            return job[:2]
        if job is None or job.finished_at is None:
            return None
        return job.finished_at, job.result_bytes()

    def summaries(self, status: str = "") -> Iterator[tuple[float, str, str, str]]:
        """Yield when each job was accepted, its id, flow and status; the newest first. Jobs that
        have another `status` may be left out. Jobs may change after the first 1,000.
        """
        undone = ((job_id, self._jobs.get(job_id)) for job_id, _ in _newest_first(self._undone))
        for job_id, job in _newest_first(self._jobs) if status in ("", "done") else undone:
            if isinstance(job, tuple):
                yield job[3], job_id, job[4], job[5]
            elif job is not None:
                yield job.accepted_at, job_id, job.opened.flow, job.status

    def with_status(self, status: str) -> Iterator[str]:
        """Return the ids of the jobs with a status, the newest first."""
        return (job_id for _, job_id, _, found in self.summaries(status) if found == status)

    def copies(self) -> Iterator[StoredJob]:
        """Return the jobs as they are now, to be read later."""
        jobs = [job if isinstance(job, tuple) else job.copy() for job in self._jobs.values()]
        return map(_decoded, jobs)

    def __getitem__(self, job_id: str) -> StoredJob:
        return _decoded(self._jobs[job_id])

    def __setitem__(self, job_id: str, job: StoredJob) -> None:
        self._jobs[job_id] = job
        if not _is_done(job):
            self._undone[job_id] = None

    def __delitem__(self, job_id: str) -> None:
        del self._jobs[job_id]
        self._undone.pop(job_id, None)

    def __contains__(self, job_id: object) -> bool:
        return job_id in self._jobs

    def __iter__(self) -> Iterator[str]:
        return iter(self._jobs)

    def __reversed__(self) -> Iterator[str]:
        return reversed(self._jobs)

    def __len__(self) -> int:
        return len(self._jobs)


def _is_done(job: StoredJob) -> bool:
    return job.status == "done" and not job.input  # with its input it may run again


def _newest_first(jobs: dict[str, T]) -> Iterator[tuple[str, T]]:
    yield from list(islice(reversed(jobs.items()), _NEWEST))
    yield from islice(reversed(jobs.copy().items()), _NEWEST, None)


def _is_plain(results: StoredResults) -> bool:
    return results.results is not None and not results.results.buffers


def _encoded(job: StoredJob) -> bytes:
    """Return a finished job without what only its tasks needed. It never leaves this process."""
    trace = job.trace
    shares = [] if trace is None else [_OF_SHARE(share) for share in trace.workers]
    results = [
        (each.start, each.stop, each.fresh, each.results and each.results.content, each.code)
        for each in job.results
    ]
    nested: Any = _OF_OPENED(job.opened), list(job.done), results, list(map(_OF_LINE, job.log))
    return marshal.dumps(
        (*nested, None if trace is None else _OF_TRACE(trace), shares, _OF_JOB(job))
    )


def _decoded(job: StoredJob | _Encoded) -> StoredJob:
    if isinstance(job, StoredJob):
        return job
    opened, done, results, log, trace, shares, own = marshal.loads(job[2])  # noqa: S302  # its own
    times: list[Any] = [*(trace or ()), [WorkerShare(*share) for share in shares]]
    return StoredJob(
        OpenJob(**dict(zip(_OPENED, opened, strict=True))),
        [],
        done=Spans(done),
        results=[
            StoredResults(start, stop, fresh, Packed(value), code=code)
            for start, stop, fresh, value, code in results
        ],
        log=[LogLine(*line) for line in log],
        trace=None if trace is None else JobTrace(*times),
        **dict(zip(_OWN, own, strict=True)),
    )
