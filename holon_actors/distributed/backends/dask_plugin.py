"""The part of the backend that runs in Dask's scheduler.

Dask runs a task again when its worker dies, and has no option against that. So a task has to claim
its key here before it starts its batch, and only the first claim succeeds. A coordinator claims the
key itself to make sure that a batch has not started, and never will.

A *batch* is a range of a job's tasks, and runs as one Dask task. The *key* is Dask's id of that
task. A *session* is what the plugin records about one connected coordinator.
"""

from dataclasses import dataclass, field
from typing import Any

import dask
from distributed import SchedulerPlugin

# Placeholder tasks show an adaptive cluster how many slots are missing. They have this name, and
# require a resource of this name that no worker has, so they never run.
BACKLOG = "holon-backlog"


@dataclass(slots=True)
class _Session:
    """What belongs to the connection of one coordinator."""

    # The worker that has claimed each task, by the task's key. It is "" if the coordinator has.
    owners: dict[str, str] = field(default_factory=dict)
    # The pickled statuses that were posted since the last poll, by the task's key.
    statuses: dict[str, bytes] = field(default_factory=dict)


class Claims(SchedulerPlugin):  # type: ignore[misc]  # Dask has no types here
    """Adds the operations `holon_*` to a scheduler. It keeps nothing of a client that has left."""

    name = "holon-claims"
    idempotent = True

    def __init__(self) -> None:
        self._scheduler: Any = None
        self._sessions: dict[str, _Session] = {}

    def start(self, scheduler: Any) -> None:
        """Add the operations."""
        self._scheduler = scheduler
        scheduler.handlers.update(
            holon_open=self.open, holon_claim=self.claim, holon_post=self.post, holon_poll=self.poll
        )
        # An adaptive cluster asks for at most one thread for each task, and for fewer if tasks are
        # short. So each placeholder stands for exactly one thread.
        dask.config.set({f"distributed.scheduler.default-task-durations.{BACKLOG}": "1h"})

    def remove_client(self, scheduler: Any, client: str) -> None:
        """Forget a session. Its tasks can claim nothing from now on."""
        self._sessions.pop(client, None)

    def open(self, client: str) -> None:
        """Start the session of a client."""
        self._sessions.setdefault(client, _Session())

    def claim(self, client: str, key: str, worker: str) -> bool:
        """Return whether this is the first claim of a task. A coordinator claims as worker ""."""
        session = self._sessions.get(client)
        if session is None or key in session.owners:
            return False
        scheduler = self._scheduler
        if worker and key not in scheduler.tasks:
            return False  # The task was cancelled.
        if worker and scheduler.workers.get(worker) not in scheduler.running:
            return False  # An adaptive cluster may be about to close the worker.
        session.owners[key] = worker
        return True

    def post(self, client: str, key: str, status: bytes) -> None:
        """Keep the status of a running task for the next poll."""
        if client in self._sessions:
            self._sessions[client].statuses[key] = status

    def poll(self, client: str, keys: list[str]) -> dict[str, Any] | None:
        """Return the running workers, and the state of the client's tasks in flight. Returns None
        if its session was lost.
        """
        session = self._sessions.get(client)
        if session is None:
            return None
        tasks = self._scheduler.tasks
        for key in session.owners.keys() - keys:
            if key not in tasks:
                del session.owners[key]
        statuses = session.statuses
        session.statuses = {}
        loads = {worker.address: _load_of(worker) for worker in self._scheduler.running}
        states = {key: _state_of(tasks[key], session) for key in keys if key in tasks}
        return {"workers": loads, "tasks": states, "statuses": statuses}


def _load_of(worker: Any) -> list[Any]:
    """Return the fields of a `WorkerLoad`."""
    used = len(worker.processing) - len(worker.long_running)
    return [worker.nthreads, dict(worker.resources), used, dict(worker.used_resources)]


def _state_of(task: Any, session: _Session) -> list[Any]:
    """Return the fields of a `TaskState`."""
    worker = None if task.processing_on is None else task.processing_on.address
    return [task.state, worker, session.owners.get(task.key)]
