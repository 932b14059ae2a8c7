"""`Job`, the handle that users get for a submitted job, and the requests about one job.

The handle reads the `OpenedJob` that the client's actor keeps up to date. `describe_job` and
`cancel_job` need only an id, so they also work for the jobs of other clients.
"""

import asyncio
from collections.abc import Awaitable, Generator
from dataclasses import replace
from typing import Any, cast

from holon_actors.actors import AskTimeout
from holon_actors.distributed.client.client_actor import Contact
from holon_actors.distributed.client.open_job import OpenedJob
from holon_actors.distributed.client.results import result_of
from holon_actors.distributed.errors import CoordinatorUnreachable
from holon_actors.distributed.messages import CancelJob
from holon_actors.distributed.reports import DescribeJob, JobDetails
from holon_actors.jobs import JobInfo, JobNotFound, JobStatus, Progress

CANCEL_S = 0.05  # The pause between two attempts to cancel a job.


class Job:
    """A job of a coordinator, and a `JobHandle`. `await job` returns its result, or raises its
    error.
    """

    def __init__(self, contact: Contact, opened: OpenedJob) -> None:
        self._contact = contact
        self._opened = opened
        # The tuple is empty until the result is known, because None is a valid result.
        self._result: tuple[()] | tuple[Any] = ()

    @property
    def id(self) -> str:
        """The ID by which any client can find the job."""
        return self._opened.opened.id

    @property
    def progress(self) -> Progress:
        """The job's progress, as last reported to this client."""
        return Progress(self._opened.received.count, self._opened.total)

    @property
    def status(self) -> JobStatus:
        """The job's status, as last reported to this client: "running", "done", "failed" or
        "cancelled". It is "unknown" if the job was not found, or this client has stopped.
        """
        ended = self._opened.ended
        return "running" if ended is None else cast("JobStatus", ended.status)

    def cancel(self) -> Awaitable[JobInfo]:
        """Cancel the job, for all clients. You need not await the result. If you do, it returns
        or raises as `Coordinator.cancel` does.
        """
        self._contact.cancel(self._opened)
        return _Cancellation(self._contact, self.id)

    async def _cancel_or_report(self) -> JobInfo:
        """Cancel the job and return its summary, for the blocking `cancel`.

        That method neither waits for a leader nor raises if no coordinator has a summary. In those
        cases the summary is what this client knows.
        """
        cancellation = self.cancel()
        if not self._contact.is_found:
            return self._summary(self.status)
        try:
            return await cancellation
        except JobNotFound:
            if self.status == "running":
                return self._summary("unknown")
            return self._summary(self.status)
        except CoordinatorUnreachable, AskTimeout:
            return self._summary(self.status)

    def _summary(self, status: JobStatus) -> JobInfo:
        opened = self._opened.opened
        return JobInfo(
            id=opened.id,
            flow=opened.flow,
            status=status,
            done=self.progress.done,
            total=self.progress.total,
            priority=opened.priority,
            durable=True,
        )

    def __await__(self) -> Generator[Any, None, Any]:
        return self._awaited().__await__()

    async def _awaited(self) -> Any:
        if not self._result:
            self._result = (await result_of(self._contact, self._opened),)
        return self._result[0]


class _Cancellation:
    """The result of `Job.cancel`. A coroutine would warn if it is never awaited, and a task would
    log an error if its client stops first.
    """

    def __init__(self, contact: Contact, job_id: str) -> None:
        self._contact = contact
        self._job_id = job_id

    def __await__(self) -> Generator[Any, None, JobInfo]:
        return cancel_job(self._contact, self._job_id).__await__()


def check_id(job_id: object) -> None:
    """Raise `JobNotFound` for an id that no job can have. A coordinator would not reply."""
    if not isinstance(job_id, str):
        raise JobNotFound(f"no job {job_id!r}: an id is a string")


async def describe_job(contact: Contact, job_id: str, log_from: int = 0) -> JobDetails:
    """Return a job's details, with its log from the line `log_from` on. Raises `JobNotFound`."""
    check_id(job_id)
    details: JobDetails | None = await contact.ask(DescribeJob(job_id, log_from))
    if details is None:
        raise JobNotFound(f"no job {job_id!r} is known to the coordinator")
    return details


async def cancel_job(contact: Contact, job_id: str) -> JobInfo:
    """Cancel a job, and return its summary once it has finished. Raises `JobNotFound`."""
    summary = (await describe_job(contact, job_id)).info
    while summary.status == "running":
        contact.send(CancelJob(job_id))
        try:
            summary = (await describe_job(contact, job_id)).info
        except JobNotFound:  # A job that is not durable is forgotten when it ends.
            return replace(summary, status="cancelled")
        if summary.status == "running":  # The outcome is not stored yet, or the leader has died.
            await asyncio.sleep(CANCEL_S)
    return summary
