"""Turns the batches of a coordinator into tasks of a Dask or Ray cluster.

A batch's code and input travel apart from the batch itself. A large value is put into the cluster
once, and shared by all batches that need it. A batch with a `hash_key` goes to the worker for that
key, and waits here until that worker has a free slot.

A *batch* is a range of a job's tasks, and a *slot* runs one batch at a time.
"""

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from typing import Any

from holon_actors.distributed.backends.capacity import worker_of_key
from holon_actors.distributed.backends.cluster import (
    Capacity,
    Cluster,
    NotStarted,
    Outcome,
    Status,
    Task,
)
from holon_actors.distributed.backends.flow_code import FlowCode
from holon_actors.distributed.messages import BatchDone, RunBatch
from holon_actors.distributed.packed import Packed, size_of
from holon_actors.serving import FlowNotServed

SHARED_MIN = 2**20  # A value with fewer bytes is sent with each batch, which saves a round trip.

_NOTHING = Packed(b"")
_UNKNOWN_S = 0.5  # The assumed time of a batch, until the first has finished.


@dataclass(slots=True)
class _Shared:
    value: Packed  # Holding the value keeps any other object from getting its `id`.
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)  # Only one batch puts the value.
    # What `Cluster.put` has returned for the value, or None until then.
    reference: Any = None


class SharedValues:
    """Puts each large value into the cluster once, and forgets it when batches stop using it."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._recent: dict[int, _Shared] = {}  # The values used since the last `forget`, by `id`.
        # The values used between the last two calls of `forget`. The next call drops them.
        self._older: dict[int, _Shared] = {}

    async def get(self, value: Packed) -> Any:
        """Return the value, or what stands for it in the cluster."""
        if size_of(value) < SHARED_MIN:
            return value
        key = id(value)
        shared = self._recent.get(key) or self._older.get(key) or _Shared(value)
        self._recent[key] = shared
        async with shared.lock:
            if shared.reference is None:
                shared.reference = await self._cluster.put(value)
            return shared.reference

    def forget(self) -> None:
        """Forget what was not needed since the last call."""
        self._older = self._recent
        self._recent = {}

    def clear(self) -> None:
        """Forget all, as the cluster was lost."""
        self._recent = {}
        self._older = {}


class Submitter:
    """Runs the batches of one coordinator. The cluster places them, except those with a key."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self.values = SharedValues(cluster)
        self.workers: Mapping[str, Capacity] = {}
        self.batch_s = _UNKNOWN_S  # The moving average of the time that a batch takes.
        # For each worker that has batches with a `hash_key`: a semaphore that counts its slots.
        self._keyed_slots: dict[str, asyncio.Semaphore] = {}
        # How many batches with a `hash_key` run or wait at each worker.
        self._keyed_counts: Counter[str] = Counter()

    async def run(self, batch: RunBatch, report: Callable[[Status], None]) -> Outcome:
        """Run a batch. Raises as `Cluster.run`."""
        if batch.hash_key is None:
            return await self._run(batch, None, report)
        worker = worker_of_key(batch.hash_key, frozenset(batch.requires or ()), self.workers)
        if worker is None:
            raise NotStarted("no worker has its labels")
        async with self._slot_at(worker, report):
            if worker not in self.workers:
                raise NotStarted(f"worker {worker} has left")
            return await self._run(batch, worker, report)

    @asynccontextmanager
    async def _slot_at(self, worker: str, report: Callable[[Status], None]) -> AsyncIterator[None]:
        """Wait for a slot of one worker, and occupy it during the block.

        Until then the batch is reported as waiting, so that the coordinator can send other batches
        to the rest of the cluster.
        """
        slots = self._keyed_slots.setdefault(worker, asyncio.Semaphore(self.workers[worker].slots))
        self._keyed_counts[worker] += 1
        try:
            report(Status(is_waiting=slots.locked()))
            async with slots:
                report(Status())
                yield
        finally:
            self._keyed_counts[worker] -= 1
            if not self._keyed_counts[worker]:
                del self._keyed_counts[worker], self._keyed_slots[worker]

    async def _run(
        self, batch: RunBatch, worker: str | None, report: Callable[[Status], None]
    ) -> Outcome:
        if not isinstance(batch.code, FlowCode):
            raise FlowNotServed(batch.flow, batch.version, ())
        # The order is that of the parameters of `run_batch`.
        packed_values = [batch.code.packed, batch.others or _NOTHING]
        packed_values += [piece.value for piece in batch.input]
        values = [await self.values.get(value) for value in packed_values]
        batch_without_values = replace(
            batch,
            input=[replace(piece, value=_NOTHING) for piece in batch.input],
            others=None if batch.others is None else _NOTHING,
            code=None,
            keep_above=None,
        )
        try:
            outcome = await self._cluster.run(Task(batch_without_values, values, worker), report)
        except Exception:
            self.values.clear()  # The shared values may have been lost with a worker.
            raise
        for reply in outcome.answers:
            if isinstance(reply, BatchDone) and reply.took_s is not None:
                self.batch_s += (reply.took_s - self.batch_s) / 4
        return outcome
