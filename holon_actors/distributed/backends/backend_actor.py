"""Keeps up the connection to a Dask or Ray cluster, and presents its capacity to a coordinator.

`BackendActor` polls the cluster for its workers, and divides their slots into *shares* (see
`capacity`). It keeps one `ClusterWorker` for each share, which the coordinator takes for an
ordinary worker. Each poll also tells the cluster's autoscaler how many slots are missing. After a
failure the actor stops its workers, and the next poll connects again.

A *batch* is a range of a job's tasks, and a *slot* runs one batch at a time. *Labels* name the
resources of a slot, such as "gpu". A share is a group of slots with the same labels.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from holon_actors.actors import Actor, ActorRef, PipeFailed, Terminated
from holon_actors.distributed.backends.capacity import (
    missing_slots,
    shares_of,
    slots_by_labels,
    slots_with,
)
from holon_actors.distributed.backends.cluster import Capacity, Cluster, Labels
from holon_actors.distributed.backends.cluster_worker import ClusterWorker, Disconnected, Resize
from holon_actors.distributed.backends.submitter import Submitter
from holon_actors.distributed.peer_link import Linked, NotLinked

POLL_S = 0.5


class _Poll:
    """A timer message."""


@dataclass(frozen=True, slots=True)
class _Polled:
    """The result of a poll: the cluster's workers by name."""

    workers: Mapping[str, Capacity]


class BackendActor(Actor):
    """Has a `ClusterWorker` for each share of the slots, and tells the coordinator when the cluster
    is unreachable. `demand` returns the number of batches that wait, by the labels that they need.
    """

    def __init__(
        self,
        cluster: Cluster,
        coordinator: ActorRef[Any],
        demand: Callable[[], Mapping[Labels, int]] = dict,
    ) -> None:
        self._cluster = cluster
        self._coordinator = coordinator
        self._demand = demand
        self._submitter = Submitter(cluster)
        # The `ClusterWorker` of each share, by the labels and the number of the share.
        self._workers: dict[tuple[Labels, int], ActorRef[Any]] = {}
        # The number of slots with each set of labels, at the last poll.
        self._slots: Mapping[Labels, int] = {}
        self._waiting_at_last_poll: Mapping[Labels, int] = {}
        self._is_connected = True  # `Coordinator.start` has connected already.

    def started(self) -> None:
        """Look for workers."""
        self.pipe_to_self(self._poll())

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Update the workers."""
        match message:
            case _Poll():
                self._submitter.values.forget()
                self.pipe_to_self(self._poll())
            case _Polled(workers=workers):
                self._on_polled(workers)
                self.schedule(POLL_S, _Poll())
            case PipeFailed(error=error):
                self._on_failure(error)
                self.schedule(POLL_S, _Poll())
            case Terminated(ref=ref):
                self._workers = {
                    share: worker for share, worker in self._workers.items() if worker != ref
                }
            case _:
                self.unhandled(message)

    async def _poll(self) -> _Polled:
        """Reconnect if necessary, fetch the cluster's workers, and request the missing slots."""
        if not self._is_connected:
            await self._cluster.connect()
            self._is_connected = True
            self._coordinator.tell(Linked(self._cluster.url, self.ref), self.ref)
        workers = await self._cluster.poll()
        slots = slots_by_labels(workers.values())
        waiting = {}
        for labels, count in self._demand().items():
            # Slots that are new since the last poll are still idle, and will take some batches.
            new_slots = slots_with(labels, slots) - slots_with(labels, self._slots)
            waiting[labels] = count - max(0, new_slots)
        missing = missing_slots(waiting, self._waiting_at_last_poll, slots, self._submitter.batch_s)
        await self._cluster.request(missing)
        self._waiting_at_last_poll = waiting
        return _Polled(workers)

    def _on_failure(self, error: BaseException) -> None:
        self._is_connected = False
        reason = f"{type(error).__name__}: {error}"
        self._coordinator.tell(NotLinked(self._cluster.url, reason), self.ref)
        self._submitter.values.clear()
        for worker in self._workers.values():
            worker.tell(Disconnected())
        self._workers = {}
        self._slots = {}

    def _on_polled(self, workers: Mapping[str, Capacity]) -> None:
        """Start, resize or retire `ClusterWorker`s, so that each share has one."""
        self._submitter.workers = workers
        self._slots = slots_by_labels(workers.values())
        shares = shares_of(workers.values())
        for share in self._workers.keys() - shares.keys():
            self._workers.pop(share).tell(Resize(0))
        for share, slots in shares.items():
            if share in self._workers:
                self._workers[share].tell(Resize(slots))
                continue
            labels, number = share
            name = f"{self._cluster.url}#{number}"
            if labels:
                name += f" ({', '.join(sorted(labels))})"
            worker = self.spawn(
                ClusterWorker, self._submitter, self._coordinator, name, labels, slots
            )
            self._workers[share] = worker
            self.watch(worker)
