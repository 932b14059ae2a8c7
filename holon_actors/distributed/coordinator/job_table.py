"""The durable jobs with their results: a state that changes only by `apply`, and so can be
replicated.
"""

from __future__ import annotations

from dataclasses import dataclass, field, fields, replace
from typing import Any

from holon_actors.actors import message
from holon_actors.distributed.messages import AddInput, OpenJob, Results
from holon_actors.distributed.packed import Packed
from holon_actors.distributed.reports import JobTrace, LogLine
from holon_actors.distributed.scheduling import Span, Spans

__all__ = [
    "Change",
    "JobAccepted",
    "JobFinished",
    "JobForgotten",
    "JobTable",
    "ResultsLost",
    "StoredJob",
    "StoredResults",
    "TasksBegun",
    "TasksDone",
]


@message(name="holon.work.StoredResults")
class StoredResults:
    """Results of tasks in a row, of which the ranges in `fresh` count."""

    start: int
    stop: int
    fresh: list[tuple[int, int]]
    results: Packed | None
    kept: str = ""  # the key, if they are at a worker
    worker: str = ""

    def for_client(self, job: str, wanted: int = 0) -> Results:
        """Return the message that tells a client these results."""
        span = self.start, self.stop
        return Results(job, *span, self.fresh, self.results, wanted, bool(self.kept))


@message(name="holon.work.JobAccepted")
class JobAccepted:
    """A client was promised that the job will be done."""

    job: OpenJob
    input: list[AddInput]
    at: float  # seconds since 1970, for people


@message(name="holon.work.TasksBegun")
class TasksBegun:
    """A worker gets tasks that may run once only."""

    job: str
    start: int
    stop: int


@message(name="holon.work.TasksDone")
class TasksDone:
    """Tasks have results."""

    job: str
    results: StoredResults


@message(name="holon.work.JobFinished")
class JobFinished:
    """A job is done, failed or cancelled. The first one counts."""

    job: str
    status: str
    error: list[Any] | None = None
    at: float = 0.0
    trace: JobTrace | None = None
    log: list[LogLine] | None = None
    task: int | None = None  # whose error it is
    worker: str = ""


@message(name="holon.work.Change")
class Change:
    """A change by the coordinator that led in an epoch. Without one that epoch begins: changes of
    earlier ones that are still on their way count no more.
    """

    epoch: int
    change: Any = None


@message(name="holon.work.JobForgotten")
class JobForgotten:
    """The results of a job are not needed any more."""

    job: str


@message(name="holon.work.ResultsLost")
class ResultsLost:
    """A worker has lost the results of a job that it kept. Their tasks have to run again."""

    job: str
    worker: str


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
            *(self.opened, self.input, self.accepted_at, self.total, list(self.done)),
            *(self.results, self.status, self.error, self.finished_at),
            *(self.trace, self.log, self.begun, self.task, self.worker),
        ]

    @classmethod
    def from_parts(cls, parts: list[Any]) -> StoredJob:
        """Return the job that `parts` was made of. Those of other releases may have more of them
        or fewer.
        """
        opened, pieces, at, total, done, *others = parts[: len(fields(cls))]
        return cls(opened, pieces, at, total, Spans(done), *others)


class JobTable:
    """Jobs by id.

    Invariant: a task has at most one result.
    """

    def __init__(self) -> None:
        self.jobs: dict[str, StoredJob] = {}
        self.epoch = 0

    def apply(self, change: Change) -> bool:
        """Take in a change. Returns False if another coordinator leads by now."""
        if change.epoch < self.epoch:
            return False
        self.epoch = change.epoch
        self._apply(change.change)
        return True

    def _apply(self, change: Any) -> None:
        """Take in a change. Changes of jobs that are not there, or have ended, do nothing."""
        match change:
            case JobAccepted(job=opened, input=pieces, at=at):
                total = max((piece.stop for piece in pieces), default=0)
                self.jobs.setdefault(opened.id, StoredJob(opened, pieces, at, total))
            case TasksBegun(job=job_id, start=start, stop=stop):
                if job_id in self.jobs:
                    self.jobs[job_id].begun.append((start, stop))
            case TasksDone(job=job_id, results=results):
                self._add_results(self.jobs.get(job_id), results)
            case ResultsLost(job=job_id, worker=worker):
                self._lose_results(self.jobs.get(job_id), worker)
            case JobFinished():
                self._finish(change)
            case JobForgotten(job=job_id):
                self.jobs.pop(job_id, None)

    def _finish(self, end: JobFinished) -> None:
        job = self.jobs.get(end.job)
        if job is not None and job.status == "running":
            job.status, job.error, job.finished_at = end.status, end.error, end.at
            job.trace, job.log = end.trace, end.log or []
            job.task, job.worker = end.task, end.worker
            if not any(each.kept for each in job.results):
                job.input = []

    @staticmethod
    def _lose_results(job: StoredJob | None, worker: str) -> None:
        if job is None or job.status not in ("running", "done"):
            return
        left = []
        for each in job.results:
            if not each.kept or each.worker != worker:
                left.append(each)
                continue
            for span in each.fresh:
                job.done.remove(*span)
            job.status, job.finished_at = "running", None
        job.results = left

    @staticmethod
    def _add_results(job: StoredJob | None, results: StoredResults) -> None:
        if job is None or job.status != "running":
            return
        fresh = [span for each in results.fresh for span in job.done.add(*each)]
        if fresh:
            job.results.append(replace(results, fresh=fresh))
