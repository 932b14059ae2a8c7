"""The actor that stands for a worker of a cluster."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass, replace
from typing import Any

from holon_actors.actors import Actor, ActorRef
from holon_actors.actors.remote.error_codec import describe
from holon_actors.distributed.backends.cluster import Cluster, WorkerDied
from holon_actors.distributed.backends.flow_code import FlowCode
from holon_actors.distributed.backends.shared_values import SharedValues
from holon_actors.distributed.messages import (
    BatchDone,
    CancelBatch,
    RunBatch,
    WorkerLeaving,
    WorkerReady,
)
from holon_actors.distributed.packed import Packed
from holon_actors.distributed.scheduling.worker import ANY_FLOW
from holon_actors.distributed.worker.batch_runner import BatchAnswer
from holon_actors.serving import FlowNotServed

__all__ = ["ClusterWorker", "Retire"]


class Retire:
    """The cluster is about to end this worker, which finishes what it has."""


@dataclass(frozen=True, slots=True)
class _Ended:
    """The answers to a batch, or None if its worker died."""

    lease: int
    answers: list[BatchAnswer] | None


class ClusterWorker(Actor):
    """Answers a coordinator as a worker does. It ends when the cluster's worker has ended, so that
    the coordinator gives its batches to others.
    """

    def __init__(
        self,
        cluster: Cluster,
        shared: SharedValues,
        coordinator: ActorRef[Any],
        name: str,
        slots: int,
    ) -> None:
        self._cluster = cluster
        self._shared = shared
        self._coordinator = coordinator
        self._name = name
        self._slots = slots
        self._running: dict[int, asyncio.Task[Any] | None] = {}  # by lease
        self._is_leaving = False

    def started(self) -> None:
        """Take batches of any flow."""
        ready = WorkerReady(self._name, self._slots, [[*ANY_FLOW, True]])
        self._coordinator.tell(ready, self.ref)

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Run a batch, or cancel it."""
        match message:
            case RunBatch():
                self._running[message.lease] = None
                self.pipe_to_self(self._run(message))
            case CancelBatch(lease=lease):
                task = self._running.pop(lease, None)
                if task is not None:
                    task.cancel()
            case _Ended(answers=None):
                self.stop()
            case _Ended(lease=lease, answers=list(answers)):
                if lease in self._running:  # else it was cancelled
                    del self._running[lease]
                    for answer in answers:
                        self._coordinator.tell(answer, self.ref)
            case Retire():
                if not self._is_leaving:
                    self._is_leaving = True
                    self._coordinator.tell(WorkerLeaving(), self.ref)
            case _:
                self.unhandled(message)
        if self._is_leaving and not self._running:
            self.stop()

    async def _run(self, batch: RunBatch) -> _Ended:
        lease = batch.lease
        if lease not in self._running:
            return _Ended(lease, [])
        self._running[lease] = asyncio.current_task()
        try:
            return _Ended(lease, await self._answers(batch))
        except WorkerDied:
            return _Ended(lease, None)
        except Exception as error:  # noqa: BLE001  # of the cluster, or of loading the flow there
            failed = BatchDone(lease, batch.start, batch.start, None, describe(error), 0.0)
            return _Ended(lease, [failed])

    async def _answers(self, batch: RunBatch) -> list[BatchAnswer]:
        code = batch.code
        if not isinstance(code, FlowCode):
            raise FlowNotServed(batch.flow, batch.version, ())
        values = [await self._shared.get(code.packed)]
        values += [await self._shared.get(piece.value) for piece in batch.input]
        pieces = [replace(piece, value=Packed(b"")) for piece in batch.input]
        return await self._cluster.run(
            self._name, replace(batch, input=pieces, code=None, keep_above=None), values
        )
