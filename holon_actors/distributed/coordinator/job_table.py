"""The durable jobs with their results, and the changes that can be made to them.

The table changes only by `apply`, and the same changes always give the same table. So a Raft group
can replicate it by replicating the changes.

A *durable* job is one that was submitted, and outlives its client. The *epoch* is a number that
grows with each new leader among the coordinators. A *kept* result is a large one that stays at its
worker, and the table has only its key.
"""

from dataclasses import replace
from typing import Any

from holon_actors.distributed.coordinator.stored_jobs import StoredJob, StoredJobs, StoredResults
from holon_actors.distributed.messages import AddInput, OpenJob
from holon_actors.distributed.plain_message import plain_message
from holon_actors.distributed.reports import JobTrace, LogLine


@plain_message(name="holon.work.JobAccepted")
class JobAccepted:
    """A client was promised that the job will be done."""

    job: OpenJob
    input: list[AddInput]
    at: float  # seconds since 1970, for people


@plain_message(name="holon.work.TasksBegun")
class TasksBegun:
    """A worker gets tasks that may run once only."""

    job: str
    start: int
    stop: int


@plain_message(name="holon.work.TasksDone")
class TasksDone:
    """Tasks have results."""

    job: str
    results: StoredResults


@plain_message(name="holon.work.JobFinished")
class JobFinished:
    """A job is done, failed or cancelled. The first one counts."""

    job: str
    status: str
    error: list[Any] | None = None
    at: float = 0.0
    trace: JobTrace | None = None
    log: list[LogLine] | None = None
    task: int | None = None  # the task that has raised the error
    worker: str = ""
    logged: int = 0


@plain_message(name="holon.work.Change")
class Change:
    """A change by the coordinator that led in `epoch`.

    If `change` is None, this only starts the epoch. From then on, changes of earlier epochs that
    are still on their way are ignored.
    """

    epoch: int
    change: Any = None


@plain_message(name="holon.work.JobForgotten")
class JobForgotten:
    """The results of a job are not needed any more.

    With `input_of`, that job only drops its input, and `job` is empty.
    """

    job: str
    input_of: str = ""


@plain_message(name="holon.work.ResultsLost")
class ResultsLost:
    """A worker has lost the results of a job that it kept. Their tasks have to run again."""

    job: str
    worker: str


class JobTable:
    """Jobs by id.

    Invariant: a task has at most one result.
    """

    def __init__(self) -> None:
        self.jobs = StoredJobs()
        self.epoch = 0

    def apply(self, change: Change) -> bool:
        """Apply a change. Returns False if another coordinator leads by now."""
        if change.epoch < self.epoch:
            return False
        self.epoch = change.epoch
        self._apply(change.change)
        return True

    def _apply(self, change: Any) -> None:
        """Apply a change. Changes of jobs that are not there, or have ended, do nothing."""
        jobs = self.jobs
        match change:
            case JobAccepted(job=opened, input=pieces, at=accepted_at):
                if opened.id not in jobs:
                    total = max((piece.stop for piece in pieces), default=0)
                    jobs[opened.id] = StoredJob(opened, pieces, accepted_at, total)
            case TasksDone(job=job_id, results=results):
                self._add_results(jobs.changeable(job_id), results)
            case JobFinished():
                self._finish(change)
            case TasksBegun(job=job_id, start=start, stop=stop):
                job = jobs.changeable(job_id)
                if job is not None:
                    job.begun.append((start, stop))
            case ResultsLost(job=job_id, worker=worker):
                self._lose_results(jobs.changeable(job_id), worker)
            case JobForgotten():
                self._forget(change)

    def _forget(self, forgotten: JobForgotten) -> None:
        if forgotten.job in self.jobs:
            del self.jobs[forgotten.job]
        job = self.jobs.changeable(forgotten.input_of)
        if job is not None and job.status == "done":
            job.drop_input()

    def _finish(self, end: JobFinished) -> None:
        job = self.jobs.changeable(end.job)
        if job is not None and job.status == "running":
            job.status = end.status
            job.error = end.error
            job.finished_at = end.at
            job.trace = end.trace
            job.log = end.log or []
            job.logged = end.logged
            job.task = end.task
            job.worker = end.worker
            # The input is needed only to run tasks again whose results a worker may lose.
            if job.status != "done" or not job.kept_keys():
                job.drop_input()
            self.jobs.note_finished(end.job)

    def _lose_results(self, job: StoredJob | None, worker: str) -> None:
        """Drop the results that a worker kept for a job. If there were any, the job runs again, or
        is forgotten if it has dropped its input.
        """
        if job is None or job.status not in ("running", "done"):
            return
        remaining = []
        for results in job.results:
            if not results.kept or results.worker != worker:
                remaining.append(results)
                continue
            for span in results.fresh:
                job.done.remove(*span)
            job.status = "running"
            job.finished_at = None
        has_lost_some = len(remaining) < len(job.results)
        job.results = remaining
        if has_lost_some and not job.input:
            del self.jobs[job.opened.id]

    @staticmethod
    def _add_results(job: StoredJob | None, results: StoredResults) -> None:
        """Store results of a running job, for those tasks that have no result yet."""
        if job is None or job.status != "running":
            return
        fresh: list[tuple[int, int]] = []
        for span in results.fresh:
            fresh += job.done.add(*span)
        if not fresh:
            return
        if fresh != results.fresh:
            results = replace(results, fresh=fresh)
        job.results.append(results)
