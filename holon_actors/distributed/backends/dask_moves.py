"""Decides what to do about Dask tasks that make no progress. Pure.

Dask assigns a task to a worker early. It often leaves the task there when that worker pauses, or is
busy with a long task, although another worker is idle.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from holon_actors.distributed.backends.cluster import Capacity, Labels, Task


@dataclass(slots=True)
class WorkerLoad:
    """A running worker, with the tasks of all clients."""

    threads: int
    resources: dict[str, float]
    used_threads: int
    used_resources: dict[str, float]

    @property
    def capacity(self) -> Capacity:
        """What the worker can run when it is idle."""
        return Capacity(self.threads, self.resources)

    def has_capacity(self, labels: Labels) -> bool:
        """Return whether a task with these labels would start at once."""
        return self.used_threads < self.threads and all(
            self.used_resources.get(each, 0) + 1 <= self.resources.get(each, 0) for each in labels
        )

    def take(self, labels: Labels) -> None:
        """Count one more task."""
        self.used_threads += 1
        for each in labels:
            self.used_resources[each] = self.used_resources.get(each, 0) + 1


@dataclass(frozen=True, slots=True)
class TaskState:
    """A task as the scheduler sees it."""

    state: str  # Dask's name
    worker: str | None  # to which it is assigned
    owner: str | None  # the worker that has started its batch


@dataclass(frozen=True, slots=True)
class Move:
    """Submit the batch again, unless it has started."""

    worker: str | None  # None lets Dask choose


@dataclass(frozen=True, slots=True)
class GiveUp:
    """Hand the batch back to the coordinator."""

    reason: str
    has_started: bool = False


def next_step(
    task: Task, seen: TaskState, workers: Mapping[str, WorkerLoad], *, is_overdue: bool
) -> Move | GiveUp | None:
    """Return what to do about a task, or None to wait. `is_overdue` means that it has had time to
    start. A move is counted in `workers`.
    """
    if seen.state in ("memory", "erred"):
        return None
    if seen.owner:
        is_lost = seen.worker != seen.owner
        return GiveUp(f"worker {seen.owner} was lost", has_started=True) if is_lost else None
    suitable = [
        name
        for name, worker in workers.items()
        if task.worker in (None, name) and worker.capacity.has(task.labels)
    ]
    if not suitable:
        return GiveUp("no running worker can take it")
    is_stuck = seen.state == "no-worker" or seen.worker not in (None, *workers)
    if task.worker is not None or not (is_stuck or (is_overdue and seen.worker)):
        return None
    for name in suitable:
        if name != seen.worker and workers[name].has_capacity(task.labels):
            workers[name].take(task.labels)
            return Move(name)
    return Move(None) if is_stuck else None
