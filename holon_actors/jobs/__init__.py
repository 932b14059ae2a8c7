"""The handles, statuses and errors of jobs, whether a `DurableEngine` or a coordinator runs them.

Code that takes a `JobHandle` works with the jobs of both. Nothing here runs or stores a job.

`JobStatus` is the type of a status. `STATUSES` lists the statuses that you can filter by, and
`FINISHED` has those of a job that has ended.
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
