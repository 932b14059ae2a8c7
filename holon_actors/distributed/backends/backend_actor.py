"""Keeps up the connection to a cluster, with an actor for each of its workers."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from holon_actors.actors import Actor, ActorRef, PipeFailed, Terminated
from holon_actors.distributed.backends.cluster import Cluster
from holon_actors.distributed.backends.cluster_worker import ClusterWorker, Retire
from holon_actors.distributed.backends.shared_values import SharedValues
from holon_actors.distributed.peer_link import Linked, NotLinked

__all__ = ["BackendActor"]

LOOK_S = 0.5


class _Look:
    """A timer message: see which workers there are."""


@dataclass(frozen=True, slots=True)
class _Found:
    workers: Mapping[str, int]


class BackendActor(Actor):
    """Has an actor for each worker of the cluster, and tells the coordinator why there is none."""

    def __init__(
        self,
        cluster: Cluster,
        coordinator: ActorRef[Any],
        demand: Callable[[], Mapping[frozenset[str], int]] = dict,
    ) -> None:
        self._demand = demand
        self._cluster = cluster
        self._coordinator = coordinator
        self._shared = SharedValues(cluster)
        self._workers: dict[str, ActorRef[Any]] = {}
        self._is_connected = True  # `Coordinator.start` has done it

    def started(self) -> None:
        """Look for workers."""
        self._look()

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Take in which workers there are."""
        match message:
            case _Look():
                self._shared.forget()
                self._look()
            case _Found(workers=workers):
                self._on_found(workers)
                self.schedule(LOOK_S, _Look())
            case PipeFailed(error=error):
                self._on_failure(error)
                self.schedule(LOOK_S, _Look())
            case Terminated(ref=ref):
                # If the cluster still has this worker it gets another actor, as a new one.
                self._workers = {name: each for name, each in self._workers.items() if each != ref}
            case _:
                self.unhandled(message)

    def _look(self) -> None:
        self.pipe_to_self(self._find())

    async def _find(self) -> _Found:
        if not self._is_connected:
            await self._cluster.connect()
            self._is_connected = True
            self._coordinator.tell(Linked(self._cluster.url, self.ref), self.ref)
        return _Found(await self._cluster.workers())

    def _on_failure(self, error: BaseException) -> None:
        self._is_connected = False
        reason = f"{type(error).__name__}: {error}"
        self._coordinator.tell(NotLinked(self._cluster.url, reason), self.ref)
        self._shared.clear()
        self._on_found({})

    def _on_found(self, workers: Mapping[str, int]) -> None:
        for name, worker in self._workers.items():
            if name not in workers:
                worker.stop()
            elif not workers[name]:
                worker.tell(Retire())
        for name, slots in workers.items():
            if slots and name not in self._workers:
                arguments = self._cluster, self._shared, self._coordinator, name, slots
                worker = self._workers[name] = self.spawn(ClusterWorker, *arguments)
                self.watch(worker)
