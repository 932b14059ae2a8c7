"""Errors of coordinators, workers and their clients. Flows raise errors of their own."""

from __future__ import annotations

from holon_actors.errors import HolonError

__all__ = [
    "CoordinatorUnreachable",
    "InputTooLarge",
    "JobCancelled",
    "JobError",
    "JobNotFound",
    "JobNotKept",
    "JobTimeout",
    "NoWorkers",
    "NotPartitionable",
    "PoisonTask",
]


class JobError(HolonError):
    """Base of the errors of jobs."""


class NoWorkers(JobError, ConnectionError):
    """No worker that serves the flow could be reached in time. Nothing has run since."""


class CoordinatorUnreachable(JobError, ConnectionError):
    """No coordinator that leads could be reached in time."""


class PoisonTask(JobError, RuntimeError):
    """A task has ended so many workers that it is not tried again."""


class JobTimeout(JobError, TimeoutError):
    """The job was not done in time, and was ended."""


class JobCancelled(JobError, RuntimeError):
    """The job was cancelled, by this client or by another one."""


class JobNotFound(JobError, LookupError):
    """No job has this id. It may have been forgotten since it ended."""


class JobNotKept(JobError, RuntimeError):
    """This coordinator leads no longer. Clients bring their jobs to the next one by themselves."""


class InputTooLarge(JobError, ValueError):
    """The input is over the limit. Pass a path or an address that all workers can read."""


class NotPartitionable(JobError, TypeError):
    """The data cannot be cut into slices: it is no sequence."""
