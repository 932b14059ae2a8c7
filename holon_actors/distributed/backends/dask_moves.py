"""Pure decisions about Dask tasks that make no progress.

Dask assigns a task to a worker early. It often leaves the task there when that worker pauses, or is
busy with a long task, although another worker is idle. `next_step` decides whether to wait, to
move the task to another worker, or to give it up so that the coordinator schedules it again.

Each Dask task runs one *batch*, which is a range of a job's tasks. Its *labels* are the resources
that it needs, such as "gpu".
"""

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
        if self.used_threads >= self.threads:
            return False
        return all(
            self.used_resources.get(label, 0) + 1 <= self.resources.get(label, 0)
            for label in labels
        )

    def take(self, labels: Labels) -> None:
        """Count one more task."""
        self.used_threads += 1
        for label in labels:
            self.used_resources[label] = self.used_resources.get(label, 0) + 1


@dataclass(frozen=True, slots=True)
class TaskState:
    """A task as the scheduler sees it."""

    state: str  # Dask's name for the state, such as "processing".
    worker: str | None  # The worker to which Dask has assigned the task.
    owner: str | None  # The worker that has started the task's batch.


@dataclass(frozen=True, slots=True)
class Move:
    """Submit the batch again, unless it has started."""

    worker: str | None  # None lets Dask choose.


@dataclass(frozen=True, slots=True)
class GiveUp:
    """Hand the batch back to the coordinator."""

    reason: str
    has_started: bool = False


def next_step(
    task: Task, scheduled: TaskState, workers: Mapping[str, WorkerLoad], *, is_overdue: bool
) -> Move | GiveUp | None:
    """Return what to do about a task, or None to wait. `is_overdue` means that it has had time to
    start. A move is counted in `workers`.
    """
    if scheduled.state in ("memory", "erred"):  # The task has ended.
        return None
    if scheduled.owner:
        if scheduled.worker != scheduled.owner:
            return GiveUp(f"worker {scheduled.owner} was lost", has_started=True)
        return None
    suitable = [
        name
        for name, worker in workers.items()
        if task.worker in (None, name) and worker.capacity.has(task.labels)
    ]
    if not suitable:
        return GiveUp("no running worker can take it")
    if task.worker is not None:  # A task that is bound to a worker is never moved.
        return None
    is_stuck = scheduled.state == "no-worker" or scheduled.worker not in (None, *workers)
    is_queued_too_long = is_overdue and scheduled.worker is not None
    if not is_stuck and not is_queued_too_long:
        return None
    for name in suitable:
        if name != scheduled.worker and workers[name].has_capacity(task.labels):
            workers[name].take(task.labels)
            return Move(name)
    return Move(None) if is_stuck else None
