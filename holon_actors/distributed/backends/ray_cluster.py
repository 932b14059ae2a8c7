"""A Ray cluster. Nothing of Ray is imported before `connect`.

A Ray task has a process to itself, and Ray chooses where. So each processor of the cluster counts
as a worker, and one that dies takes only its own batch along. Ray is told not to run it again: the
coordinator decides about that.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any

from holon_actors.distributed.backends.batch_task import Answers, run_batch
from holon_actors.distributed.backends.cluster import WorkerDied
from holon_actors.distributed.messages import RunBatch
from holon_actors.distributed.packed import Packed

__all__ = ["RayCluster"]


class RayCluster:
    """The Ray cluster at `place`: "auto" for that of this machine, or that of this program."""

    def __init__(self, url: str, place: str) -> None:
        self.url = url
        self._place = place
        self._began = False  # the connection; else the program has one, and keeps it
        self._task: Any = None
        self._slots_seen = 0

    async def connect(self) -> None:
        """Connect. Raises `ConnectionError`."""
        await asyncio.to_thread(self._connect)

    def _connect(self) -> None:
        import ray  # noqa: PLC0415  # slow to import

        if not ray.is_initialized():
            ray.init(address=self._place if self._place == "auto" else self.url)
            self._began = True
        self._task = ray.remote(run_batch)

    async def workers(self) -> Mapping[str, int]:
        """Return a worker for each processor. Those of nodes that have left are about to end."""
        import ray  # noqa: PLC0415  # see `_connect`

        resources = await asyncio.to_thread(ray.cluster_resources)
        slots = int(resources.get("CPU", 0))
        self._slots_seen = max(self._slots_seen, slots)
        return {f"ray-{number}": int(number < slots) for number in range(self._slots_seen)}

    async def put(self, value: Packed) -> Any:
        """Put a value in the object store."""
        import ray  # noqa: PLC0415  # see `_connect`

        return await asyncio.to_thread(ray.put, value)

    async def run(self, worker: str, batch: RunBatch, values: Sequence[Any]) -> Answers:
        """Run a batch somewhere."""
        import ray  # noqa: PLC0415  # see `_connect`
        from ray import exceptions  # noqa: PLC0415

        task = self._task.options(name=batch.flow, num_cpus=1, max_retries=0)
        reference = task.remote(batch, *values)
        result: asyncio.Future[Answers] = asyncio.wrap_future(reference.future())
        result.add_done_callback(_note_error)
        try:
            # Ray Client sets the result of a future also if that was cancelled, and fails.
            answers = await asyncio.shield(result)
        except asyncio.CancelledError:
            ray.cancel(reference)
            raise
        except exceptions.RayTaskError as error:
            raise error.cause from None
        except (
            exceptions.WorkerCrashedError,
            exceptions.LocalRayletDiedError,
            exceptions.NodeDiedError,
            exceptions.ObjectLostError,
            exceptions.OutOfMemoryError,
        ) as error:
            raise WorkerDied from error
        return answers

    async def close(self) -> None:
        """Disconnect, if this has connected."""
        import ray  # noqa: PLC0415  # see `_connect`

        if self._began:
            self._began = False
            await asyncio.to_thread(ray.shutdown)


def _note_error(result: asyncio.Future[Answers]) -> None:
    """Take note of an error that nobody awaits any more, so that asyncio does not report it."""
    if not result.cancelled():
        result.exception()
