"""The interfaces of the objects that `submit` and `job` return, at a coordinator and at a store."""

from __future__ import annotations

from collections.abc import Awaitable, Generator
from typing import Any, Protocol, TypeVar, runtime_checkable

from holon_actors.jobs.reports import JobInfo, JobStatus, Progress

__all__ = ["BlockingJobHandle", "JobHandle"]

T_co = TypeVar("T_co", covariant=True)


@runtime_checkable
class JobHandle(Protocol[T_co]):
    """A submitted job: a `distributed.Job` or a `durable.DurableJob`.

    `await job` returns its result, or raises its error, `JobCancelled`, `JobTimeout` or
    `JobNotFound`. A caller that stops waiting does not cancel the job.
    """

    @property
    def id(self) -> str:
        """The id by which any client finds the job."""

    @property
    def status(self) -> JobStatus:
        """The job's status, as last seen by this object."""

    @property
    def progress(self) -> Progress:
        """The job's progress, as last seen by this object."""

    def cancel(self) -> Awaitable[JobInfo]:
        """Cancel the job, for all clients. Awaiting the result is optional: it waits until the
        cancellation is stored, and returns the job's summary or raises `JobNotFound`.
        """

    def __await__(self) -> Generator[Any, None, T_co]: ...


@runtime_checkable
class BlockingJobHandle(Protocol[T_co]):
    """A `JobHandle` without `await`: a `blocking.Job` or a `blocking.DurableJob`."""

    @property
    def id(self) -> str:
        """The id by which any client finds the job."""

    @property
    def status(self) -> JobStatus:
        """The job's status, as last seen by this object."""

    @property
    def progress(self) -> Progress:
        """The job's progress, as last seen by this object."""

    def result(self, timeout: float | None = None) -> T_co:
        """Wait for the job and return its result, or raise its error.

        `timeout` limits this wait, in seconds, and not the job: after the `TimeoutError` the job
        keeps running.
        """

    def cancel(self) -> JobInfo:
        """Cancel the job, for all clients, and return its summary."""
