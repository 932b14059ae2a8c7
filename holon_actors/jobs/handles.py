"""The interfaces of what `submit` and `job` return, and their reports about a job."""

from collections.abc import Awaitable, Generator
from dataclasses import dataclass
from typing import Any, Literal, Protocol, TypeVar, get_args, runtime_checkable

from holon_actors.actors import message
from holon_actors.util.wire_names import wire_named

# Plain strings and not an enum: they are stored, sent to other nodes, and printed.
JobStatus = Literal[
    "queued",
    "running",
    "waiting",
    "paused",
    "done",
    "failed",
    "cancelled",
    "unknown",
]

# The statuses that `jobs(status=)` accepts. No listed job is "unknown".
STATUSES: tuple[JobStatus, ...] = tuple(
    status for status in get_args(JobStatus) if status != "unknown"
)
FINISHED: frozenset[JobStatus] = frozenset({"done", "failed", "cancelled"})

T_co = TypeVar("T_co", covariant=True)


@message(name="holon.work.JobInfo")
class JobInfo:
    """A summary of a job of a coordinator or a store. Times are Unix timestamps in seconds.

    `status` is one of these:

    - "queued": no engine has claimed the job. Only at a store.
    - "running": an engine runs it, or a coordinator has accepted it.
    - "waiting": it waits for a timer, an event or a child job. Only at a store.
    - "paused": it cannot continue safely, see `JobPaused`. Only at a store.
    - "done", "failed" or "cancelled": it has finished.
    - "unknown": a coordinator's handle has not found the job, or its client has stopped.

    While a job of a store waits in the backoff of a `retry`, `retry_at` is the time of its next
    attempt, and `last_error` is the error of its last one.
    """

    id: str
    flow: str
    status: str  # a `JobStatus`; the decoder must also accept one that a newer release adds
    done: int  # tasks at a coordinator, steps at a store
    total: int | None  # None while it is unknown
    priority: int = 0
    durable: bool = False  # it was submitted; other jobs stop with their client
    accepted_at: float = 0.0
    finished_at: float | None = None
    retries: int = 0  # at a coordinator, tasks that were redelivered because their worker died
    error: str = ""
    key: str | None = None  # only at a store, like the tags
    tags: tuple[str, ...] = ()
    last_error: str = ""
    retry_at: float | None = None


@wire_named("holon_actors.distributed.client.job.Progress")
@dataclass(frozen=True, slots=True)
class Progress:
    """A job's progress: in tasks at a coordinator, and in steps at a store. `total` is None while
    it is unknown.
    """

    done: int
    total: int | None


@runtime_checkable
class JobHandle(Protocol[T_co]):
    """A submitted job: a `distributed.Job` or a `durable.DurableJob`.

    `await job` returns its result, or raises its error, `JobCancelled`, `JobTimeout` or
    `JobNotFound`. A caller that stops waiting does not cancel the job.

    Example:
        from holon_actors import DurableEngine, flow
        from holon_actors.jobs import JobHandle

        @flow
        def double(number: int) -> int:
            return 2 * number

        async def report(job: JobHandle[int]) -> str:  # for a store or a coordinator
            return f"{job.id} returned {await job}"

        async with DurableEngine(":memory:", flows=[double]) as engine:
            job = await engine.submit(double, 21, id="first")
            assert await report(job) == "first returned 42"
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
