"""What a coordinator reports about its jobs, for people and programs that look after them."""

from holon_actors.actors import message
from holon_actors.jobs import JobInfo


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

    queued_s: float  # the time until the first worker had a batch
    running_s: float  # the time at workers
    transfer_s: float  # the time on the way to workers and back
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
    failed_task: int | None = None  # the index of the item whose error ended the job
    failed_worker: str = ""


@message(name="holon.work.JobPage")
class JobPage:
    """A page of the jobs that match a search, the newest first."""

    jobs: list[JobInfo]
    has_more: bool


@message(name="holon.work.WorkerFlow")
class WorkerFlow:
    """A flow that a worker runs. `code` is MODULE:FINGERPRINT, or "" if it is unknown."""

    name: str
    version: str | None
    code: str


@message(name="holon.work.WorkerInfo")
class WorkerInfo:
    """A worker, as its coordinator knows it."""

    name: str
    state: str  # "ready", "draining", "unresponsive" or "lost"
    release: str  # its version of Holon
    labels: list[str]
    slots: int
    batches: int  # how many batches it runs or has waiting
    tasks: int  # how many tasks of these batches have no result yet
    flows: list[WorkerFlow]
    lacks_labels: dict[str, list[str]]  # flows that it has but cannot run, with what they require
    jobs: list[str]  # the ids of some jobs whose tasks it has
    blocked: int = 0  # the slots that threads still hold after a timeout or a cancellation


@message(name="holon.work.DescribeJobs")
class DescribeJobs:
    """Ask for the newest jobs. The reply is a list of `JobInfo`, the newest first.

    With `offset` it is a search, which also finds the last jobs that were not submitted, and the
    reply is a `JobPage`.
    """

    most: int = 1_000
    offset: int | None = None
    text: str = ""  # a part of the id or of the flow's name, in any case
    status: str = ""
    last_failed: bool = False  # Instead of a search, list the jobs that have failed last.


@message(name="holon.work.DescribeWorkers")
class DescribeWorkers:
    """Ask for the workers. The reply is a list of `WorkerInfo`. Only for a coordinator that has
    replied with a `JobPage`.
    """

    with_lost: bool = False  # Also list those that were lost in the last five minutes.


@message(name="holon.work.DescribeJob")
class DescribeJob:
    """Ask for one job. The reply is `JobDetails`, or None if no job has this id."""

    job: str
    log_from: int = 0  # the number of the first line that is wanted
    recent: bool = False  # Look also among the last ended jobs that were not submitted.


@message(name="holon.work.NotLeading")
class NotLeading:
    """A coordinator does not lead: its reply to queries, also sent when it steps down."""

    # A leader that stops for good lists the jobs from `execute` or `map` with tasks that may have
    # run and have no result. The next leader may run all others.
    started: list[str] | None = None
