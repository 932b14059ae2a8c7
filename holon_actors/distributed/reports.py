"""What a coordinator tells about its jobs, for people and programs that look after them."""

from __future__ import annotations

from holon_actors.actors import message

__all__ = [
    "DescribeJob",
    "DescribeJobs",
    "JobDetails",
    "JobInfo",
    "JobTrace",
    "LogLine",
    "NotLeading",
    "WorkerShare",
]


@message(name="holon.work.JobInfo")
class JobInfo:
    """A summary of a coordinator's job. Times are Unix timestamps in seconds."""

    id: str
    flow: str
    status: str  # "running", "done", "failed" or "cancelled"
    done: int  # tasks
    total: int | None  # None while the end of the input is unknown
    priority: int = 0
    durable: bool = False  # it was submitted; others end with their client
    accepted_at: float = 0.0
    finished_at: float | None = None
    retries: int = 0  # tasks that were given to another worker, as theirs had died
    error: str = ""


@message(name="holon.work.WorkerShare")
class WorkerShare:
    """The part of a job that one worker has run."""

    worker: str
    tasks: int
    running_s: float


@message(name="holon.work.JobTrace")
class JobTrace:
    """A breakdown of a job's time, counted from when the current leader received the job.

    `running_s` and `transfer_s` are sums over all batches, which run concurrently.
    """

    queued_s: float  # until the first worker had a batch
    running_s: float  # at workers
    transfer_s: float  # on the way to workers and back
    retries: int
    workers: list[WorkerShare]  # the slowest first, by time for a task


@message(name="holon.work.LogLine")
class LogLine:
    """A line that a task has logged or printed."""

    at: float  # seconds since 1970
    level: str
    logger: str
    text: str
    worker: str = ""


@message(name="holon.work.JobDetails")
class JobDetails:
    """A job, a breakdown of its time, and the last lines that its tasks have logged. If a task has
    failed, `traceback` is its traceback on the worker.
    """

    info: JobInfo
    trace: JobTrace
    log: list[LogLine]
    traceback: str = ""
    logged: int = 0  # the number of all lines so far, of which `log` has the last ones


@message(name="holon.work.DescribeJobs")
class DescribeJobs:
    """Ask for the newest jobs. Answered with a list of `JobInfo`, the newest first."""

    most: int = 1_000


@message(name="holon.work.DescribeJob")
class DescribeJob:
    """Ask for one job. Answered with `JobDetails`, or None if no job has this id."""

    job: str
    log_from: int = 0  # the number of the first line that is wanted


@message(name="holon.work.NotLeading")
class NotLeading:
    """A coordinator does not lead: its answer to questions, and its notice when it steps down."""
