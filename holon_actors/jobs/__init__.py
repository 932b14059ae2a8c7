"""What the jobs of a coordinator and of a store have in common: handles, statuses and errors.

Code that takes a `JobHandle` works with the jobs of both. Nothing here runs or stores a job.
"""

from holon_actors.jobs.errors import JobCancelled, JobError, JobNotFound, JobTimeout
from holon_actors.jobs.handles import (
    FINISHED,
    STATUSES,
    BlockingJobHandle,
    JobHandle,
    JobInfo,
    JobStatus,
    Progress,
)

__all__ = [
    "FINISHED",
    "STATUSES",
    "BlockingJobHandle",
    "JobCancelled",
    "JobError",
    "JobHandle",
    "JobInfo",
    "JobNotFound",
    "JobStatus",
    "JobTimeout",
    "Progress",
]
