"""Adapts a Dask cluster to `Cluster`. Nothing of Dask is imported before `connect`.

Dask's scheduler places the batches. `dask_plugin` makes sure that each starts at most once, so that
the coordinator decides about retries. The plugin's state for this client is the *session*.

Each poll asks `dask_moves` about the tasks that make no progress. Such a task is first *recalled*,
which ensures that it never starts, and then submitted again or handed back to the coordinator.

A *batch* is a range of a job's tasks, and runs as one Dask task. A *placeholder* is a Dask task
that never runs, and only shows an adaptive cluster that a slot is missing.
"""

import asyncio
import pickle
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import Any
from uuid import uuid4

from holon_actors.distributed.backends.cluster import (
    Capacity,
    Labels,
    NotStarted,
    Outcome,
    Status,
    Task,
    WorkerDied,
    reply_of,
)
from holon_actors.distributed.backends.dask_moves import (
    GiveUp,
    Move,
    TaskState,
    WorkerLoad,
    next_step,
)
from holon_actors.distributed.packed import Packed
from holon_actors.util.loops.asyncio_private import quiet_shield, retrieve_exception

CONNECT_S = 10.0
_WORKER_WAIT_S = 2.0  # How long `scatter` waits for a worker to exist.
_LOST = "the connection to the scheduler was lost"


class _NoReply(Exception):
    """It is unknown whether a batch has started."""


@dataclass(slots=True)
class _Submitted:
    task: Task
    report: Callable[[Status], None]
    # After this many more polls, an unstarted task is overdue. The allowance doubles with each
    # move, because fetching the task's input takes time.
    polls_left: int
    # `poll` sets this future when it decides to move the task or to give it up.
    step: asyncio.Future[Move | GiveUp] = field(default_factory=asyncio.Future)


class DaskCluster:
    """The cluster of the Dask scheduler at `address`."""

    def __init__(self, url: str, address: str) -> None:
        self.url = url
        self._address = address
        self._client: Any = None
        self._stream: Any = None  # The client's connection, while its session is known to exist.
        self._submitted: dict[str, _Submitted] = {}  # The tasks in flight, by Dask's key.
        self._placeholders: dict[Labels, list[Any]] = {}  # The futures of placeholder tasks.

    async def connect(self) -> None:
        """Connect to the scheduler. Raises `OSError`, and `ImportError` if it has no Holon."""
        import dask  # noqa: PLC0415  # Dask is slow to import.
        from distributed import Client  # noqa: PLC0415

        from holon_actors.distributed.backends.dask_plugin import Claims  # noqa: PLC0415

        await self.close()
        protocol = "tls" if dask.config.get("distributed.comm.require-encryption") else "tcp"
        address = f"{protocol}://{self._address}"
        client = Client(address, asynchronous=True, set_as_default=False, timeout=CONNECT_S)
        try:
            await client
            await reply_of(client.register_plugin(Claims()))
            await reply_of(client.scheduler.holon_open(client=client.id))
        except BaseException:
            await client.close()
            raise
        self._client = client
        self._stream = client.scheduler_comm

    @property
    def _has_session(self) -> bool:
        """Whether the session exists. Dask's client reconnects by itself, but loses the session."""
        stream = self._stream
        return stream is not None and self._client.scheduler_comm is stream and not stream.closed()

    async def poll(self) -> Mapping[str, Capacity]:
        """Return the running workers by their addresses, and move the tasks that are stuck."""
        if not self._has_session:
            raise ConnectionError(_LOST)
        client = self._client
        reply = await reply_of(
            client.scheduler.holon_poll(client=client.id, keys=[*self._submitted])
        )
        if reply is None:
            raise ConnectionError(_LOST)
        for key, status in reply["statuses"].items():
            if key in self._submitted:
                # Everything in a Dask cluster already trusts pickles.
                self._submitted[key].report(pickle.loads(status))  # noqa: S301
        workers = {name: WorkerLoad(*load) for name, load in sorted(reply["workers"].items())}
        for key, state in reply["tasks"].items():
            submitted = self._submitted.get(key)
            if submitted is None or submitted.step.done():
                continue
            is_overdue = submitted.polls_left <= 0
            submitted.polls_left -= 1
            step = next_step(submitted.task, TaskState(*state), workers, is_overdue=is_overdue)
            if step is not None:
                submitted.step.set_result(step)
        return {name: worker.capacity for name, worker in workers.items()}

    async def request(self, slots: Mapping[Labels, int]) -> None:
        """Keep a placeholder task at the scheduler for each slot. No worker can run them."""
        from holon_actors.distributed.backends.dask_plugin import BACKLOG  # noqa: PLC0415

        for labels in self._placeholders.keys() | slots.keys():
            futures = self._placeholders.setdefault(labels, [])
            while len(futures) > slots.get(labels, 0):
                futures.pop().release()
            resources = dict.fromkeys((BACKLOG, *labels), 1)
            while len(futures) < slots.get(labels, 0):
                key = f"{BACKLOG}-{uuid4().hex}"
                futures.append(self._client.submit(int, key=key, resources=resources))

    async def put(self, value: Packed) -> Any:
        """Put a value in the memory of a worker. If that fails, it is sent with each task."""
        try:
            return await self._client.scatter(value, hash=False, timeout=_WORKER_WAIT_S)
        except Exception:  # noqa: BLE001  # If the cause lasts, the task will report it.
            return value

    async def run(self, task: Task, report: Callable[[Status], None]) -> Outcome:
        """Run a batch where Dask chooses, or at `task.worker`."""
        client = self._client
        worker = task.worker
        moves = count()
        while True:
            if not self._has_session or client is not self._client:
                raise NotStarted(_LOST)
            key = f"{task.batch.flow}-{uuid4().hex}"  # Dask's dashboard shows the flow's name.
            future = _submit(client, key, task, worker)
            submitted = _Submitted(task, report, polls_left=2 ** next(moves))
            self._submitted[key] = submitted
            try:
                result = await _settled(client, key, future, submitted)
            except _NoReply as error:
                if client is self._client:
                    # Give up the session, or each retry would count as another dead worker.
                    self._stream = None
                raise WorkerDied(_LOST) from error
            finally:
                del self._submitted[key]
                future.release()
            if isinstance(result, Outcome):
                return result
            worker = result.worker

    async def close(self) -> None:
        """Disconnect."""
        client = self._client
        self._client = None
        self._stream = None
        self._placeholders.clear()
        if client is not None:
            await client.close()


def _submit(client: Any, key: str, task: Task, worker: str | None) -> Any:
    """Submit a batch to Dask and return its future. Raises `NotStarted` if its input is lost."""

    # A worker that cannot unpickle a task loses its connection. This function is pickled by value
    # and its argument is bytes, so a worker without Holon raises an ordinary error.
    def run(arguments: bytes, *shared: Any) -> Any:
        import pickle  # noqa: PLC0415

        from holon_actors.distributed.backends.dask_task import run_claimed  # noqa: PLC0415

        return run_claimed(*pickle.loads(arguments), *shared)  # noqa: S301  # Dask trusts pickles.

    # Values from `put` are Dask's futures. They have to be arguments, for Dask to resolve them.
    shared = [value for value in task.values if not isinstance(value, Packed)]
    if any(future.status != "finished" for future in shared):
        raise NotStarted("its input was lost with a worker")
    inline = [value if isinstance(value, Packed) else None for value in task.values]
    arguments = pickle.dumps((client.id, key, task.batch, inline))
    workers = None if worker is None else [worker]
    resources = dict.fromkeys(task.labels, 1) or None
    return client.submit(run, arguments, *shared, key=key, workers=workers, resources=resources)


async def _settled(client: Any, key: str, future: Any, submitted: _Submitted) -> Outcome | Move:
    """Wait for the outcome of a task, or until it has been recalled to be moved."""
    # Dask's client fetches several results in one request, and cancelling one fetch would cancel
    # them all. So `fetching` is shielded. It ends when the caller releases `future`.
    fetching = asyncio.ensure_future(_result_of(future))
    fetching.add_done_callback(retrieve_exception)  # Nothing may be left to await it.
    result = quiet_shield(fetching)
    try:
        while True:
            both: list[asyncio.Future[Any]] = [result, submitted.step]
            await asyncio.wait(both, return_when=asyncio.FIRST_COMPLETED)
            step = result.result() if result.done() else submitted.step.result()
            if isinstance(step, Outcome):
                return step
            if isinstance(step, GiveUp) and step.has_started:
                raise WorkerDied(step.reason)
            if await _recall(client, key):
                if isinstance(step, Move):
                    return step
                raise NotStarted(step.reason)
            # The recall has failed, so the batch has started meanwhile.
            if result.done():
                ending = result.result()
                if isinstance(ending, GiveUp):
                    raise WorkerDied(ending.reason)
            submitted.step = asyncio.Future()
    finally:
        result.cancel()


async def _result_of(future: Awaitable[Outcome | None]) -> Outcome | GiveUp:
    """Return the outcome of a Dask task, or `GiveUp` if Dask has lost the task or its worker."""
    from distributed.client import FutureCancelledError  # noqa: PLC0415  # Dask is slow to import.
    from distributed.comm import CommClosedError  # noqa: PLC0415
    from distributed.scheduler import KilledWorker, NoValidWorkerError  # noqa: PLC0415

    try:
        # The result is None if the task could not claim its key, as when Dask has run it again.
        return await future or GiveUp("its worker was lost")
    except (CommClosedError, FutureCancelledError, KilledWorker, NoValidWorkerError) as error:
        return GiveUp(f"{type(error).__name__}: {error}")


async def _recall(client: Any, key: str) -> bool:
    """Keep a batch from starting. Returns False if it has started. Raises `_NoReply`."""
    try:
        return bool(
            await reply_of(client.scheduler.holon_claim(client=client.id, key=key, worker=""))
        )
    except Exception as error:  # A closed client raises errors of many types.
        raise _NoReply from error
