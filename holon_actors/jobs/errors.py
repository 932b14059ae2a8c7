"""Errors that both a coordinator and a store raise. Flows raise errors of their own."""

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.distributed.errors.JobError")
class JobError(HolonError):
    """Base class of job errors."""


@wire_named("holon_actors.distributed.errors.JobTimeout")
class JobTimeout(JobError, TimeoutError):
    """The job did not finish in time and was stopped."""


@wire_named("holon_actors.distributed.errors.JobCancelled")
class JobCancelled(JobError, RuntimeError):
    """The job was cancelled, by this client or by another one."""


@wire_named("holon_actors.distributed.errors.JobNotFound")
class JobNotFound(JobError, LookupError):
    """No job has this ID. It may have finished and expired."""
