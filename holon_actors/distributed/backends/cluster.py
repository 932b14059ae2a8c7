"""`Cluster`, the interface that Dask and Ray are adapted to, and the values that cross it.

A coordinator sends a *batch*, which is a range of a job's tasks. Here a batch becomes one `Task` of
the cluster, which reports a `Status` while it runs and ends with an `Outcome`. A *label* is a
resource that a batch requires, such as "gpu".

Both adapters use `reply_of` or `in_thread` for calls that a lost cluster may never answer.
"""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from concurrent.futures import Future
from dataclasses import dataclass, field
from threading import Thread
from typing import Any, Protocol

from holon_actors.distributed.messages import RunBatch, TasksReturned
from holon_actors.distributed.packed import Packed
from holon_actors.distributed.reports import LogLine
from holon_actors.distributed.worker.batch_runner import BatchReply

REPLY_S = 30

Labels = frozenset[str]


async def reply_of[T](request: Awaitable[T]) -> T:
    """Return a reply, or raise `TimeoutError`. Time in which this program's event loop was blocked
    does not count, as the reply may have arrived long ago.
    """
    reply = asyncio.ensure_future(request)
    try:
        for _ in range(REPLY_S):
            await asyncio.wait([reply], timeout=1.0)
            if reply.done():
                return reply.result()
        raise TimeoutError(f"no reply in {REPLY_S} s")
    finally:
        reply.cancel()


def in_thread[T](call: Callable[[], T]) -> Future[T]:
    """Start a blocking call that may never return. It does not keep the program from exiting."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(call())
        except Exception as error:  # noqa: BLE001  # The future passes it to the caller.
            future.set_exception(error)

    Thread(target=run, name="holon-backend", daemon=True).start()
    return future


class WorkerDied(Exception):
    """The process that had a batch has exited, or is unreachable. The batch may have run."""


class NotStarted(Exception):
    """The cluster has not started a batch, and never will."""


@dataclass(frozen=True, slots=True)
class Capacity:
    """What a worker of a cluster can run at a time. A batch takes 1 of each resource it needs."""

    slots: int
    resources: Mapping[str, float] = field(default_factory=dict)

    def has(self, labels: Labels) -> bool:
        """Return whether the worker can run a batch that requires these labels."""
        return all(self.resources.get(label, 0) >= 1 for label in labels)


@dataclass(frozen=True, slots=True)
class Task:
    """A batch for a cluster."""

    batch: RunBatch  # Its code and input are left out, and travel in `values`.
    values: list[Any]  # Arguments of `run_batch`: each is a `Packed` or a result of `Cluster.put`.
    # The only worker that may run the batch. None lets the cluster choose.
    worker: str | None = None

    @property
    def labels(self) -> Labels:
        """The labels that the batch requires."""
        return frozenset(self.batch.requires or ())


@dataclass(frozen=True, slots=True)
class Status:
    """The state of a running batch. Each status is complete, so a reader may miss some."""

    log: tuple[LogLine, ...] = ()  # The last lines that the batch has logged.
    logged: int = 0  # The number of all lines so far.
    is_waiting: bool = False  # The batch is waiting, as for a nested job, and uses no slot.
    returned: TasksReturned | None = None  # The tasks that the batch has given back unstarted.


@dataclass(frozen=True, slots=True)
class Outcome:
    """What a worker would send for a batch, with the log in `status`."""

    answers: list[BatchReply]
    status: Status = Status()
    worker: str = ""  # The name of the worker that ran the batch.


class Cluster(Protocol):
    """A Dask or Ray cluster. Its methods may raise errors of any type."""

    url: str

    async def connect(self) -> None:
        """Connect, or connect again."""
        ...

    async def poll(self) -> Mapping[str, Capacity]:
        """Return the workers that accept tasks now, by name. Also reports the status of the tasks
        in flight.
        """
        ...

    async def request(self, slots: Mapping[Labels, int]) -> None:
        """Show an autoscaler how many more slots are needed. Replaces the last request."""
        ...

    async def put(self, value: Packed) -> Any:
        """Put a large value where all workers find it. Returns what to use in `Task.values`. The
        value is removed when nothing refers to the returned object any more.
        """
        ...

    async def run(self, task: Task, report: Callable[[Status], None]) -> Outcome:
        """Have a worker call `run_batch`, at most once. Raises `WorkerDied` and `NotStarted`.
        Cancelling this cancels the batch.
        """
        ...

    async def close(self) -> None:
        """Disconnect. The cluster keeps running."""
        ...
