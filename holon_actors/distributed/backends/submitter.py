"""Turns batches into tasks of a cluster."""

from __future__ import annotations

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
from holon_actors.distributed.messages import PROTOCOL, BatchDone, RunBatch
from holon_actors.distributed.packed import Packed, size_of
from holon_actors.serving import FlowNotServed

SHARED_MIN = 2**20  # bytes: smaller values are sent with each batch, as that saves a round trip

_NOTHING = Packed(b"")
_UNKNOWN_S = 0.5  # the assumed time of a batch, before one has finished


@dataclass(slots=True)
class _Shared:
    value: Packed  # kept, so that no other value gets its id
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)  # several batches may need it at once
    reference: Any = None


class SharedValues:
    """Puts each value there once, and forgets those that no batch has needed for a while."""

    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._recent: dict[int, _Shared] = {}  # by the id of the value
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
        self.batch_s = _UNKNOWN_S  # a moving average
        self._turns: dict[str, asyncio.Semaphore] = {}  # of the workers that have batches with keys
        self._keyed: Counter[str] = Counter()

    async def run(self, batch: RunBatch, report: Callable[[Status], None]) -> Outcome:
        """Run a batch. Raises as `Cluster.run`."""
        if batch.hash_key is None:
            return await self._run(batch, None, report)
        worker = worker_of_key(batch.hash_key, frozenset(batch.requires or ()), self.workers)
        if worker is None:
            raise NotStarted("no worker has its labels")
        async with self._turn_at(worker, report):
            if worker not in self.workers:
                raise NotStarted(f"worker {worker} has left")
            return await self._run(batch, worker, report)

    @asynccontextmanager
    async def _turn_at(self, worker: str, report: Callable[[Status], None]) -> AsyncIterator[None]:
        """Wait for a slot of one worker. The cluster's other slots are free for other jobs."""
        turns = self._turns.setdefault(worker, asyncio.Semaphore(self.workers[worker].slots))
        self._keyed[worker] += 1
        try:
            report(Status(is_waiting=turns.locked()))
            async with turns:
                report(Status())
                yield
        finally:
            self._keyed[worker] -= 1
            if not self._keyed[worker]:
                del self._keyed[worker], self._turns[worker]

    async def _run(
        self, batch: RunBatch, worker: str | None, report: Callable[[Status], None]
    ) -> Outcome:
        if not isinstance(batch.code, FlowCode):
            raise FlowNotServed(batch.flow, batch.version, ())
        packed = batch.code.packed, batch.others or _NOTHING, *(each.value for each in batch.input)
        values = [await self.values.get(each) for each in packed]
        bare = replace(
            batch,
            input=[replace(piece, value=_NOTHING) for piece in batch.input],
            others=None if batch.others is None else _NOTHING,
            code=None,
            keep_above=None,
            protocol=PROTOCOL,
        )
        try:
            outcome = await self._cluster.run(Task(bare, values, worker), report)
        except Exception:
            self.values.clear()  # they may have been lost with a worker
            raise
        for reply in outcome.answers:
            if isinstance(reply, BatchDone) and reply.took_s is not None:
                self.batch_s += (reply.took_s - self.batch_s) / 4
        return outcome
