"""A Dask cluster. Nothing of Dask is imported before `connect`.

Each batch is sent to the worker that the coordinator has chosen, and to no other. So Dask does not
run it again elsewhere when that worker dies: the coordinator decides about that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any
from uuid import uuid4

from holon_actors.distributed.backends.batch_task import Answers, process_token, run_batch
from holon_actors.distributed.backends.cluster import WorkerDied
from holon_actors.distributed.messages import RunBatch
from holon_actors.distributed.packed import Packed

__all__ = ["DaskCluster"]

CONNECT_S = 10.0
ANSWER_S = 10.0


class DaskCluster:
    """The cluster of the Dask scheduler at `place`."""

    def __init__(self, url: str, place: str) -> None:
        self.url = url
        self._place = place
        self._client: Any = None
        self._tokens: dict[str, str] = {}  # of the processes, by the address of the worker

    async def connect(self) -> None:
        """Connect to the scheduler. Raises `OSError`."""
        import dask  # noqa: PLC0415  # slow to import, as the next
        from distributed import Client  # noqa: PLC0415

        await self.close()
        protocol = "tls" if dask.config.get("distributed.comm.require-encryption") else "tcp"
        address = f"{protocol}://{self._place}"
        client = Client(address, asynchronous=True, set_as_default=False, timeout=CONNECT_S)
        try:
            await client
        except BaseException:
            await client.close()
            raise
        self._client = client

    async def workers(self) -> Mapping[str, int]:
        """Return the addresses of the workers, with their threads."""
        async with asyncio.timeout(ANSWER_S):
            running = await self._client.scheduler.ncores_running()
            every = await self._client.scheduler.ncores()
        self._tokens = {at: token for at, token in self._tokens.items() if at in every}
        return {worker: running.get(worker, 0) for worker in every}

    async def _token_of(self, worker: str) -> str:
        """Return what tells the process of a worker from the next one at its address. Raises the
        error if the worker has no Holon.
        """
        token = self._tokens.get(worker)
        if token is None:
            found = await self._client.run(process_token, workers=[worker], on_error="return")
            token = found.get(worker)
            if token is None or isinstance(token, OSError):
                raise WorkerDied
            if isinstance(token, Exception):
                raise token
            self._tokens[worker] = token
        return token

    async def put(self, value: Packed) -> Any:
        """Put a value in the memory of a worker."""
        try:
            return await self._client.scatter(value, hash=False)
        except OSError as error:  # also if it takes too long
            raise WorkerDied from error

    async def run(self, worker: str, batch: RunBatch, values: Sequence[Any]) -> Answers:
        """Run a batch on one worker."""
        from distributed.client import FutureCancelledError  # noqa: PLC0415
        from distributed.comm import CommClosedError  # noqa: PLC0415
        from distributed.scheduler import KilledWorker, NoValidWorkerError  # noqa: PLC0415

        token = await self._token_of(worker)
        future = self._client.submit(
            *(_run_batch, token, batch, *values),
            key=f"{batch.flow}-{uuid4().hex}",  # Dask's dashboard shows the first part
            workers=[worker],
            allow_other_workers=False,
        )
        try:
            answers: Answers | None = await future
        except (CommClosedError, FutureCancelledError, KilledWorker, NoValidWorkerError) as error:
            raise WorkerDied from error  # or the connection is lost
        finally:
            future.release()
        if answers is None:
            self._tokens.pop(worker, None)
            raise WorkerDied
        return answers

    async def close(self) -> None:
        """Disconnect."""
        client, self._client = self._client, None
        self._tokens.clear()
        if client is not None:
            await client.close()


def _run_batch(token: str, batch: RunBatch, *values: Packed) -> Answers | None:
    """Run a batch in the process that it is for. Returns None in one that has its address now."""
    if process_token() != token:
        return None
    return run_batch(batch, *values, is_cancelled=_is_cancelled)


def _is_cancelled() -> bool:
    """Return whether nobody waits for the task of this thread any more."""
    from distributed.worker import get_worker, thread_state  # noqa: PLC0415  # see `connect`

    task = get_worker().state.tasks.get(thread_state.key)
    return task is None or task.state == "cancelled"
