"""A Dask cluster. Nothing of Dask is imported before `connect`.

Dask's scheduler places the batches. `dask_plugin` makes sure that each starts at most once, so that
the coordinator decides about retries.
"""

from __future__ import annotations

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
_WORKER_WAIT_S = 2.0  # of `scatter`, for a worker to exist
_LOST = "the connection to the scheduler was lost"


class _NoReply(Exception):
    """It is unknown whether a batch has started."""


@dataclass(slots=True)
class _Submitted:
    task: Task
    report: Callable[[Status], None]
    # Polls that may see it unstarted. It doubles with each move, as fetching its input takes time.
    polls_left: int
    step: asyncio.Future[Move | GiveUp] = field(default_factory=asyncio.Future)


class DaskCluster:
    """The cluster of the Dask scheduler at `place`."""

    def __init__(self, url: str, place: str) -> None:
        self.url = url
        self._place = place
        self._client: Any = None
        self._stream: Any = None  # of the client, while its session is known to exist
        self._submitted: dict[str, _Submitted] = {}  # by key
        self._placeholders: dict[Labels, list[Any]] = {}  # their futures

    async def connect(self) -> None:
        """Connect to the scheduler. Raises `OSError`, and `ImportError` if it has no Holon."""
        import dask  # noqa: PLC0415  # slow to import, as the next
        from distributed import Client  # noqa: PLC0415

        from holon_actors.distributed.backends.dask_plugin import Claims  # noqa: PLC0415

        await self.close()
        protocol = "tls" if dask.config.get("distributed.comm.require-encryption") else "tcp"
        address = f"{protocol}://{self._place}"
        client = Client(address, asynchronous=True, set_as_default=False, timeout=CONNECT_S)
        try:
            await client
            await reply_of(client.register_plugin(Claims()))
            await reply_of(client.scheduler.holon_open(client=client.id))
        except BaseException:
            await client.close()
            raise
        self._client, self._stream = client, client.scheduler_comm

    @property
    def _has_session(self) -> bool:
        """Dask's client reconnects by itself, but its session is gone then."""
        stream = self._stream
        return stream is not None and self._client.scheduler_comm is stream and not stream.closed()

    async def poll(self) -> Mapping[str, Capacity]:
        """Return the running workers by their addresses, and move the tasks that are stuck."""
        if not self._has_session:
            raise ConnectionError(_LOST)
        client = self._client
        found = await reply_of(
            client.scheduler.holon_poll(client=client.id, keys=[*self._submitted])
        )
        if found is None:
            raise ConnectionError(_LOST)
        for key, status in found["statuses"].items():
            if key in self._submitted:
                self._submitted[key].report(pickle.loads(status))  # noqa: S301  # as all of Dask
        workers = {name: WorkerLoad(*load) for name, load in sorted(found["workers"].items())}
        for key, state in found["tasks"].items():
            each = self._submitted.get(key)
            if each is not None and not each.step.done():
                is_overdue, each.polls_left = each.polls_left <= 0, each.polls_left - 1
                step = next_step(each.task, TaskState(*state), workers, is_overdue=is_overdue)
                if step is not None:
                    each.step.set_result(step)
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
        except Exception:  # noqa: BLE001  # a lasting cause shows in the task
            return value

    async def run(self, task: Task, report: Callable[[Status], None]) -> Outcome:
        """Run a batch where Dask chooses, or at `task.worker`."""
        client, worker = self._client, task.worker
        moves = count()
        while True:
            if not self._has_session or client is not self._client:
                raise NotStarted(_LOST)
            key = f"{task.batch.flow}-{uuid4().hex}"  # Dask's dashboard shows the first part
            future = _submit(client, key, task, worker)
            submitted = self._submitted[key] = _Submitted(task, report, 2 ** next(moves))
            try:
                result = await _settled(client, key, future, submitted)
            except _NoReply as error:
                if client is self._client:
                    self._stream = None  # or each retry would count as another death
                raise WorkerDied(_LOST) from error
            finally:
                del self._submitted[key]
                future.release()
            if isinstance(result, Outcome):
                return result
            worker = result.worker

    async def close(self) -> None:
        """Disconnect."""
        client, self._client, self._stream = self._client, None, None
        self._placeholders.clear()
        if client is not None:
            await client.close()


def _submit(client: Any, key: str, task: Task, worker: str | None) -> Any:
    # A worker that cannot unpickle a task loses its connection. This function is pickled by value
    # and its argument is bytes, so a worker without Holon raises an ordinary error.
    def run(arguments: bytes, *shared: Any) -> Any:
        import pickle  # noqa: PLC0415

        from holon_actors.distributed.backends.dask_task import run_claimed  # noqa: PLC0415

        return run_claimed(*pickle.loads(arguments), *shared)  # noqa: S301  # as all of Dask

    shared = [each for each in task.values if not isinstance(each, Packed)]
    if any(each.status != "finished" for each in shared):
        raise NotStarted("its input was lost with a worker")
    values = [each if isinstance(each, Packed) else None for each in task.values]
    return client.submit(
        run,
        pickle.dumps((client.id, key, task.batch, values)),
        *shared,
        key=key,
        workers=None if worker is None else [worker],
        resources=dict.fromkeys(task.labels, 1) or None,
    )


async def _settled(client: Any, key: str, future: Any, submitted: _Submitted) -> Outcome | Move:
    """Wait for the outcome of a task, or until it has been recalled to be moved."""
    # Dask's client fetches several results in one request, which a cancellation would end for all.
    # The wait ends when the future is released.
    fetching = asyncio.ensure_future(_result_of(future))
    fetching.add_done_callback(retrieve_exception)  # it may have no reader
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
            if result.done() and isinstance(ended := result.result(), GiveUp):
                raise WorkerDied(ended.reason)
            submitted.step = asyncio.Future()  # it has started meanwhile
    finally:
        result.cancel()


async def _result_of(future: Awaitable[Outcome | None]) -> Outcome | GiveUp:
    from distributed.client import FutureCancelledError  # noqa: PLC0415  # see `connect`
    from distributed.comm import CommClosedError  # noqa: PLC0415
    from distributed.scheduler import KilledWorker, NoValidWorkerError  # noqa: PLC0415

    try:
        return await future or GiveUp("its worker was lost")
    except (CommClosedError, FutureCancelledError, KilledWorker, NoValidWorkerError) as error:
        return GiveUp(f"{type(error).__name__}: {error}")


async def _recall(client: Any, key: str) -> bool:
    """Return True if a batch has not started. It then never will. Raises `_NoReply`."""
    try:
        return bool(
            await reply_of(client.scheduler.holon_claim(client=client.id, key=key, worker=""))
        )
    except Exception as error:  # a closed client raises errors of many types
        raise _NoReply from error
