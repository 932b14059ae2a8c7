"""What the jobs of a coordinator and of a store have in common."""

from holon_actors.jobs.errors import JobCancelled, JobError, JobNotFound, JobTimeout
from holon_actors.jobs.reports import JobInfo, Progress

__all__ = [
    "JobCancelled",
    "JobError",
    "JobInfo",
    "JobNotFound",
    "JobTimeout",
    "Progress",
]
