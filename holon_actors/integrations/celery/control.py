"""`app.control`: Celery's own remote control, which also stores each revocation.

A revocation is a value in the store, for which a worker looks before each attempt. So it also
stops a task that is published later, and the task's signal and chord still learn of it.
"""

from typing import Any

from celery import states
from celery.app import control
from celery.utils.functional import maybe_list

from holon_actors.durable.client import Peers
from holon_actors.errors import ConfigError
from holon_actors.integrations.celery.publishing import submit_further_job
from holon_actors.integrations.celery.task_store import (
    DISCARDED,
    REVOKED,
    STATE,
    TERMINATED,
    TaskStore,
    tag_of,
)

# A revocation is kept this long after its task was due.
_KEEP_S = 30 * 86_400.0


class Control(control.Control):
    """Celery's remote control, for an application that uses Holon."""

    def revoke(
        self,
        task_id: Any,
        destination: Any = None,
        terminate: bool = False,
        *args: Any,
        reply: bool = False,
        **options: Any,
    ) -> Any:
        """Keep a task, or a list of tasks, from starting. `terminate` also stops a running one."""
        store = TaskStore.of(self.app)
        task_ids = list(map(str, maybe_list(task_id)))
        # All revocations come first, so that no task starts in the process of a terminated one.
        for revoked_id in task_ids:
            ((state, job),) = store.values.get_with_jobs(STATE, [revoked_id])
            due_in_s = job.wake_at - state.read_at if job and job.wake_at else 0.0
            store.values.put(REVOKED + revoked_id, DISCARDED, max(due_in_s, 0.0) + _KEEP_S)
        celery_workers = _celery_workers_among(store.peers())
        for revoked_id in task_ids:
            self._apply_revocation(revoked_id, celery_workers, terminate=terminate)
        if celery_workers:
            return super().revoke(task_ids, destination, terminate, *args, reply=reply, **options)
        return [{"holon": {"ok": f"revoked {', '.join(task_ids)}"}}] if reply else None

    def _apply_revocation(self, task_id: str, celery_workers: set[str], *, terminate: bool) -> None:
        store = TaskStore.of(self.app)
        state = self.app.backend.get_state(task_id)
        if state in states.READY_STATES:
            return
        running_jobs = _running_jobs_of(store, task_id)
        if terminate:
            for job_id in running_jobs:
                # Celery's worker gets the command, and terminates the task with the given signal.
                if store.jobs.describe(job_id).engine not in celery_workers:
                    self._terminate(store, job_id)
        if not running_jobs and state in (states.PENDING, states.RETRY):
            self.app.backend.mark_as_revoked(task_id, "revoked")

    def _terminate(self, store: TaskStore, job_id: str) -> None:
        message = store.jobs.describe(job_id).input
        if store.jobs.terminate(job_id).status != "cancelled":
            return  # The job has finished meanwhile.
        store.values.put(REVOKED + message.id, TERMINATED, _KEEP_S)
        self.app.backend.mark_as_revoked(message.id, "terminated")
        # A terminated job runs no more code, so a further job sends the signal and tells the chord.
        submit_further_job(store, message)

    def broadcast(self, command: str, *args: Any, **options: Any) -> Any:
        """Send a command. Raises `ConfigError` if all workers are Holon's, which take none."""
        store = TaskStore.of(self.app)
        if not store.workers:
            with self.app.connection_for_write() as connection:
                connection.connect()  # A health check must not wait for the store.
        if command != "revoke" and not store.outboxes and _has_only_holon_workers(store.peers()):
            raise ConfigError(
                f"`holon worker` does not take Celery's command {command!r}: run `celery worker`,"
                " or use `holon jobs` for tasks and the option --health for health checks"
            )
        return super().broadcast(command, *args, **options)


def _celery_workers_among(peers: Peers) -> set[str]:
    return {lease.engine for lease in peers.leases if Peers.CONSUMER in lease.capabilities}


def _has_only_holon_workers(peers: Peers) -> bool:
    flows = (name for lease in peers.leases for name, _ in lease.flows)
    # Every application has this task.
    has_workers = any(name.startswith("celery.backend_cleanup") for name in flows)
    return has_workers and not _celery_workers_among(peers)


def _running_jobs_of(store: TaskStore, task_id: str) -> list[str]:
    job_ids = [job.id for job in store.jobs.jobs(status="running", tag=tag_of(task_id))]
    ((_, first_job),) = store.values.get_with_jobs(STATE, [task_id])
    if first_job is not None and first_job.status == "running":
        job_ids.append(task_id)
    return job_ids
