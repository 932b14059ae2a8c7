"""The jobs of a job table, by id.

A coordinator keeps thousands of finished jobs. As objects, each would add a dozen to every full run
of the garbage collector, which stops the coordinator. So those that cannot change are kept encoded.

A *job table* has the submitted jobs and their results. A finished job can still change if a worker
keeps some of its results: when those are lost, the job runs again. Only such a job keeps its input.
"""

import marshal
import sys
from collections import deque
from collections.abc import Iterator, MutableMapping
from contextlib import suppress
from dataclasses import dataclass, field, fields, replace
from itertools import islice
from operator import attrgetter
from typing import Any

from holon_actors.distributed.messages import AddInput, OpenJob, Results
from holon_actors.distributed.packed import Packed, size_of
from holon_actors.distributed.plain_message import plain_message
from holon_actors.distributed.reports import JobTrace, LogLine, WorkerShare
from holon_actors.distributed.scheduling import Span, Spans

# The last finished jobs stay objects, as they may be read soon.
_RECENT = 250
# A job with more bytes of results stays an object. There are few such jobs.
_ENCODED_MAX = 2**14
# A search first copies only this many of the newest jobs, as most searches end within them.
_NEWEST = 1_000

# An encoded job has all fields of its `OpenJob`, except those that only its tasks needed.
_FOR_TASKS = ("others", "context", "code", "composition", "run_key")
_OPENED_FIELDS = [field.name for field in fields(OpenJob) if field.name not in _FOR_TASKS]
# These fields of a `StoredJob` are plain values, and are encoded as they are.
_PLAIN_FIELDS = (
    "accepted_at",
    "total",
    "status",
    "error",
    "finished_at",
    "task",
    "worker",
    "logged",
)
_values_of_opened = attrgetter(*_OPENED_FIELDS)
_values_of_job = attrgetter(*_PLAIN_FIELDS)
_values_of_trace = attrgetter("queued_s", "running_s", "transfer_s", "retries")
_values_of_share = attrgetter("worker", "tasks", "running_s")
_values_of_line = attrgetter("at", "level", "logger", "text", "worker")

# An encoded job: when it ended, the size of its results, and its bytes. Then, for searches, when it
# was accepted, its flow and its status. The garbage collector stops tracking a plain tuple of such
# values, but would go on tracking a named one.
_Encoded = tuple[float, int, bytes, float, str, str]


@plain_message(name="holon.work.StoredResults")
class StoredResults:
    """Results of consecutive tasks. Only the ranges in `fresh` count: the rest had one already."""

    start: int
    stop: int
    fresh: list[tuple[int, int]]
    results: Packed | None
    kept: str = ""  # the key, if they are at a worker
    worker: str = ""
    code: str | None = None  # the code of the flows that has computed the results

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
    begun: list[Span] = field(default_factory=list)  # the started tasks that may run only once
    task: int | None = None  # the task that has raised the error
    worker: str = ""
    logged: int = 0  # the number of all lines, with those that were dropped from `log`

    def result_bytes(self) -> int:
        """Return the size of the results that are here."""
        return sum(size_of(part.results) for part in self.results if part.results is not None)

    def kept_keys(self) -> set[str]:
        """Return the keys of the results that are at workers."""
        return {part.kept for part in self.results if part.kept}

    def input_bytes(self) -> int:
        """Return the size of the input, and of the arguments that all tasks share."""
        values = [self.opened.others, *(piece.value for piece in self.input)]
        return sum(size_of(value) for value in values if value is not None)

    def drop_input(self) -> None:
        """Drop the input, and the arguments that all tasks share. The job cannot run again."""
        self.input = []
        if self.opened.others is not None:
            self.opened = replace(self.opened, others=None)

    def unknown_tasks(self) -> list[int]:
        """Return tasks that may run once only, and may have run: the first of each span."""
        tasks: list[int] = []
        for span in self.begun:
            tasks += [start for start, _ in self.done.missing(*span)]
        return tasks

    def copy(self) -> StoredJob:
        """Return the job as it is now. Only the fields that change in place are copied."""
        done = Spans(self.done)
        results = list(self.results)
        begun = list(self.begun)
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
        opened, pieces, accepted_at, total, done, *rest = parts[: len(fields(cls))]
        return cls(opened, pieces, accepted_at, total, Spans(done), *rest)


class StoredJobs(MutableMapping[str, StoredJob]):
    """Jobs in the order in which they were accepted. A finished job may be a new object each
    time.
    """

    def __init__(self) -> None:
        self._jobs: dict[str, StoredJob | _Encoded] = {}
        # The ids of the last finished jobs, oldest first. They are not encoded yet.
        self._recent: deque[str] = deque()
        # The ids of the jobs that are running, failed, cancelled or may run again. A search for a
        # status other than "done" looks only at these.
        self._undone: dict[str, None] = {}

    def note_finished(self, job_id: str) -> None:
        """Record that a job has ended."""
        if _is_done(self[job_id]):
            self._undone.pop(job_id, None)
        self._recent.append(job_id)
        if len(self._recent) > _RECENT:
            self._encode(self._recent.popleft())

    def _encode(self, job_id: str) -> None:
        """Replace a finished job with its encoded form, if it is small and cannot change."""
        job = self._jobs.get(job_id)
        if not isinstance(job, StoredJob) or job.finished_at is None or job.input:
            return  # A job that still has its input may run again.
        size = job.result_bytes()
        if size <= _ENCODED_MAX and all(map(_is_plain, job.results)):
            # `marshal` raises `ValueError` if one of the strings is of a subclass of `str`.
            with suppress(ValueError):
                flow = sys.intern(str(job.opened.flow))
                status = sys.intern(job.status)
                data = _encoded(job)
                self._jobs[job_id] = (job.finished_at, size, data, job.accepted_at, flow, status)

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
            finished_at, size, *_ = job
            return finished_at, size
        if job is None or job.finished_at is None:
            return None
        return job.finished_at, job.result_bytes()

    def summaries(self, status: str = "") -> Iterator[tuple[float, str, str, str]]:
        """Yield when each job was accepted, its id, flow and status; the newest first. Jobs that
        have another `status` may be left out. Jobs may change after the first 1,000.
        """
        jobs: Iterator[tuple[str, StoredJob | _Encoded | None]]
        if status in ("", "done"):
            jobs = _newest_first(self._jobs)
        else:
            jobs = ((job_id, self._jobs.get(job_id)) for job_id, _ in _newest_first(self._undone))
        for job_id, job in jobs:
            if isinstance(job, tuple):
                _, _, _, accepted_at, flow, job_status = job
                yield accepted_at, job_id, flow, job_status
            elif job is not None:
                yield job.accepted_at, job_id, job.opened.flow, job.status

    def with_status(self, status: str) -> Iterator[str]:
        """Return the ids of the jobs with a status, the newest first."""
        summaries = self.summaries(status)
        return (job_id for _, job_id, _, job_status in summaries if job_status == status)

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
    """Return whether a job is done for good. One that still has its input may run again."""
    return job.status == "done" and not job.input


def _newest_first[T](jobs: dict[str, T]) -> Iterator[tuple[str, T]]:
    """Yield the items in reverse order. They come from copies of the dict, because it may change
    while the caller pauses.
    """
    yield from list(islice(reversed(jobs.items()), _NEWEST))
    yield from islice(reversed(jobs.copy().items()), _NEWEST, None)


def _is_plain(results: StoredResults) -> bool:
    """Return whether results are stored here, as bytes of the codec without separate buffers."""
    return type(results.results) is Packed and not results.results.buffers


def _encoded(job: StoredJob) -> bytes:
    """Return a finished job without what only its tasks needed. It never leaves this process."""
    trace = None
    shares = []
    if job.trace is not None:
        trace = _values_of_trace(job.trace)
        shares = [_values_of_share(share) for share in job.trace.workers]

    results = []
    for part in job.results:
        content = None if part.results is None else part.results.content
        results.append((part.start, part.stop, part.fresh, content, part.code))

    opened = _values_of_opened(job.opened)
    log = [_values_of_line(line) for line in job.log]
    values: Any = (opened, list(job.done), results, log, trace, shares, _values_of_job(job))
    return marshal.dumps(values)


def _decoded(job: StoredJob | _Encoded) -> StoredJob:
    if isinstance(job, StoredJob):
        return job
    _, _, data, *_ = job
    values = marshal.loads(data)  # noqa: S302  # This process has written the data itself.
    opened, done, results, log, trace_values, shares, plain_values = values

    trace = None
    if trace_values is not None:
        queued_s, running_s, transfer_s, retries = trace_values
        workers = [WorkerShare(*share) for share in shares]
        trace = JobTrace(queued_s, running_s, transfer_s, retries, workers)
    stored_results = [
        StoredResults(start, stop, fresh, Packed(content), code=code)
        for start, stop, fresh, content, code in results
    ]
    return StoredJob(
        opened=OpenJob(**dict(zip(_OPENED_FIELDS, opened, strict=True))),
        input=[],
        done=Spans(done),
        results=stored_results,
        log=[LogLine(*line) for line in log],
        trace=trace,
        **dict(zip(_PLAIN_FIELDS, plain_values, strict=True)),
    )
