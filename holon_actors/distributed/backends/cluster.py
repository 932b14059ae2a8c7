"""What a backend needs of a cluster."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Protocol

from holon_actors.distributed.messages import RunBatch
from holon_actors.distributed.packed import Packed
from holon_actors.distributed.worker.batch_runner import BatchAnswer

__all__ = ["Cluster", "WorkerDied"]


class WorkerDied(Exception):
    """The process that had a batch has ended. The batch may have run."""


class Cluster(Protocol):
    """A cluster of another engine. Its errors are of any type."""

    url: str

    async def connect(self) -> None:
        """Connect, or connect again."""
        ...

    async def workers(self) -> Mapping[str, int]:
        """Return the workers that are there now, with the number of batches that each runs at a
        time: 0 for one that is about to end.
        """
        ...

    async def put(self, value: Packed) -> Any:
        """Put a large value where all workers find it. Returns what stands for it in `run`. The
        value is removed when nothing refers to that any more.
        """
        ...

    async def run(self, worker: str, batch: RunBatch, values: Sequence[Any]) -> list[BatchAnswer]:
        """Have a worker call `run_batch`. Raises `WorkerDied`. If this is cancelled nobody needs
        the results.
        """
        ...

    async def close(self) -> None:
        """Disconnect. The cluster goes on."""
        ...
