"""Errors of coordinators, workers and their clients. Flows raise errors of their own."""

from holon_actors.jobs import JobCancelled, JobError, JobNotFound, JobTimeout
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


@wire_named("holon_actors.distributed.errors.NoWorkers")
class NoWorkers(JobError, ConnectionError):
    """No worker that serves the flow was reachable in time. No task has run since."""


@wire_named("holon_actors.distributed.errors.CoordinatorUnreachable")
class CoordinatorUnreachable(JobError, ConnectionError):
    """No leading coordinator was reachable in time."""


@wire_named("holon_actors.distributed.errors.PoisonTask")
class PoisonTask(JobError, RuntimeError):
    """A task has crashed so many workers that it is no longer retried."""


@wire_named("holon_actors.distributed.errors.JobNotKept")
class JobNotKept(JobError, RuntimeError):
    """This coordinator leads no longer. Clients bring their jobs to the next one by themselves."""


@wire_named("holon_actors.distributed.errors.InputTooLarge")
class InputTooLarge(JobError, ValueError):
    """The input is over the limit. Pass a path or an address that all workers can read."""


@wire_named("holon_actors.distributed.errors.NotPartitionable")
class NotPartitionable(JobError, TypeError):
    """The data cannot be sliced, because it is not a sequence."""
