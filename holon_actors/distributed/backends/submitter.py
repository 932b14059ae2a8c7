"""Turns batches into tasks of a cluster."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import replace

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
from holon_actors.distributed.backends.shared_values import SharedValues
from holon_actors.distributed.messages import PROTOCOL, BatchDone, RunBatch
from holon_actors.distributed.packed import Packed
from holon_actors.serving import FlowNotServed

__all__ = ["Submitter"]

_NOTHING = Packed(b"")
_UNKNOWN_S = 0.5  # the assumed time of a batch, before one has finished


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
        for answer in outcome.answers:
            if isinstance(answer, BatchDone) and answer.took_s is not None:
                self.batch_s += (answer.took_s - self.batch_s) / 4
        return outcome
