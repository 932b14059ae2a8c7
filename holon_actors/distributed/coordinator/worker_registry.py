"""The workers of a coordinator that leads."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from typing import Any

from holon_actors.actors import ActorRef
from holon_actors.distributed.errors import NoWorkers
from holon_actors.distributed.messages import CancelBatch, WorkerReady
from holon_actors.distributed.scheduling import Lease, Scheduler

__all__ = ["WorkerRegistry"]

Ref = ActorRef[Any]
_PATIENCE_S = 30.0  # without any worker
_LACKING_S = 3.0  # with workers, of which none has the flow


class WorkerRegistry:
    """The workers' actors, by the names that the scheduler has for them."""

    def __init__(
        self,
        scheduler: Scheduler,
        clock: Callable[[], float],
        tell: Callable[[Ref, Any], None],
        unreachable: Mapping[str, str],
    ) -> None:
        self._scheduler = scheduler
        self._clock = clock
        self._tell = tell
        self._unreachable = unreachable  # addresses of workers, with the reason
        self._names: dict[Ref, str] = {}
        self._refs: dict[str, Ref] = {}

    def add(self, ref: Ref, ready: WorkerReady) -> None:
        """Let a worker get tasks. One that is known has other flows now."""
        flows = {(flow, version): bool(again) for flow, version, again in ready.flows}
        if ref in self._names:
            self._scheduler.change_flows(self._names[ref], flows, self._clock())
            return
        name = ready.name if ready.name not in self._refs else f"{ready.name} at {ref.address}"
        self._names[ref] = name
        self._refs[name] = ref
        self._scheduler.add_worker(name, ready.slots, flows, self._clock())

    def remove(self, ref: Ref) -> str | None:
        """Remove a worker that has ended. Returns its name, or None if it is not known."""
        name = self._names.pop(ref, None)
        if name is not None:
            del self._refs[name]
        return name

    def drain(self, ref: Ref) -> None:
        """Send a worker no more tasks."""
        if ref in self._names:
            self._scheduler.drain_worker(self._names[ref])

    def send(self, name: str, message: Any) -> bool:
        """Send a message to a worker. Returns False if it is not there."""
        ref = self._refs.get(name)
        if ref is not None:
            self._tell(ref, message)
        return ref is not None

    def cancel(self, leases: Iterable[Lease]) -> None:
        """Tell workers that nobody needs the rest of their batches."""
        for lease in leases:
            self.send(lease.worker.name, CancelBatch(lease.number))

    @property
    def patience_s(self) -> float:
        """How long jobs wait for a worker that has their flow."""
        return _LACKING_S if self._refs else _PATIENCE_S

    def no_workers(self, flow: str, version: str | None) -> NoWorkers:
        """Return the error of a job that has waited so long."""
        there = ", ".join(sorted(self._refs)) or "none"
        wanted = "" if version is None else f" in version {version}"
        text = f"no worker serves flow {flow!r}{wanted}; workers: {there}"
        others = self._versions(flow)
        if others:
            text += f"; versions there: {', '.join(others)}"
        for url, reason in self._unreachable.items():
            text += f"; {url}: {reason}"
        return NoWorkers(text)

    def _versions(self, flow: str) -> list[str]:
        known = (key for worker in self._scheduler.workers.values() for key in worker.flows)
        return sorted({version for name, version in known if name == flow and version})
