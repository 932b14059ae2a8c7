"""`app.control`: it revokes tasks, and rejects the commands that are for Celery's workers.

A revocation is a value in the store, for which a worker looks before each attempt. So it also
stops a task that is published later, and the task's signal and chord still learn of it.
"""

from __future__ import annotations

from typing import Any, NoReturn

from celery import states
from celery.app import control
from celery.utils.functional import maybe_list

from holon_actors.errors import ConfigError
from holon_actors.integrations.celery.task_store import (
    DISCARDED,
    REVOKED,
    STATE,
    TERMINATED,
    TaskStore,
    tag_of,
)
from holon_actors.integrations.celery.transport import submit_further_job

# A revocation is kept this long after its task was due.
_KEEP_S = 30 * 86_400.0


class Control(control.Control):
    """Celery's remote control, for an application that uses Holon."""

    def revoke(
        self,
        task_id: Any,
        destination: Any = None,
        terminate: bool = False,
        *_: Any,
        reply: bool = False,
        **__: Any,
    ) -> list[dict[str, Any]] | None:
        """Keep a task, or a list of tasks, from starting. `terminate` also stops a running one."""
        store = TaskStore.of(self.app)
        task_ids = list(map(str, maybe_list(task_id)))
        # All revocations come first, so that no task starts in the process of a terminated one.
        for revoked_id in task_ids:
            ((state, job),) = store.values.get_with_jobs(STATE, [revoked_id])
            due_in_s = job.wake_at - state.read_at if job and job.wake_at else 0.0
            store.values.put(REVOKED + revoked_id, DISCARDED, max(due_in_s, 0.0) + _KEEP_S)
        for revoked_id in task_ids:
            self._apply_revocation(store, revoked_id, terminate=terminate)
        return [{"holon": {"ok": f"revoked {', '.join(task_ids)}"}}] if reply else None

    def _apply_revocation(self, store: TaskStore, task_id: str, *, terminate: bool) -> None:
        state = self.app.backend.get_state(task_id)
        if state in states.READY_STATES:
            return
        running_jobs = _running_jobs_of(store, task_id)
        if terminate:
            for job_id in running_jobs:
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

    def broadcast(self, command: str, *_: Any, **__: Any) -> NoReturn:
        """Raise `ConfigError`. All other commands, and those of `inspect`, call this method."""
        raise ConfigError(
            f"Holon's workers do not take Celery's command {command!r}: use `holon jobs` or the"
            " dashboard for tasks, and the worker's option --health for health checks"
        )


def _running_jobs_of(store: TaskStore, task_id: str) -> list[str]:
    job_ids = [job.id for job in store.jobs.jobs(status="running", tag=tag_of(task_id))]
    ((_, first_job),) = store.values.get_with_jobs(STATE, [task_id])
    if first_job is not None and first_job.status == "running":
        job_ids.append(task_id)
    return job_ids
