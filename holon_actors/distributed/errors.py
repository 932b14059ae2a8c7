"""Errors of coordinators, workers and their clients. Flows raise errors of their own."""

from __future__ import annotations

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named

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


@wire_named("holon_actors.distributed.errors.JobError")
class JobError(HolonError):
    """Base of the errors of jobs."""


@wire_named("holon_actors.distributed.errors.NoWorkers")
class NoWorkers(JobError, ConnectionError):
    """No worker that serves the flow could be reached in time. Nothing has run since."""


@wire_named("holon_actors.distributed.errors.CoordinatorUnreachable")
class CoordinatorUnreachable(JobError, ConnectionError):
    """No coordinator that leads could be reached in time."""


@wire_named("holon_actors.distributed.errors.PoisonTask")
class PoisonTask(JobError, RuntimeError):
    """A task has ended so many workers that it is not tried again."""


@wire_named("holon_actors.distributed.errors.JobTimeout")
class JobTimeout(JobError, TimeoutError):
    """The job was not done in time, and was ended."""


@wire_named("holon_actors.distributed.errors.JobCancelled")
class JobCancelled(JobError, RuntimeError):
    """The job was cancelled, by this client or by another one."""


@wire_named("holon_actors.distributed.errors.JobNotFound")
class JobNotFound(JobError, LookupError):
    """No job has this id. It may have been forgotten since it ended."""


@wire_named("holon_actors.distributed.errors.JobNotKept")
class JobNotKept(JobError, RuntimeError):
    """This coordinator leads no longer. Clients bring their jobs to the next one by themselves."""


@wire_named("holon_actors.distributed.errors.InputTooLarge")
class InputTooLarge(JobError, ValueError):
    """The input is over the limit. Pass a path or an address that all workers can read."""


@wire_named("holon_actors.distributed.errors.NotPartitionable")
class NotPartitionable(JobError, TypeError):
    """The data cannot be cut into slices: it is no sequence."""
