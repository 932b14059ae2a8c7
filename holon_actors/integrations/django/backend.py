"""The backend for Django's task framework.

`enqueue` stores a call of a `@task` as a job, and `get_result` turns the job's state into a
`TaskResult`. `task_flows` has the other side: the flows with which a worker runs those jobs.

A *job* is one run of a flow that is kept in the project's store until a worker has run it. The
object `jobs` is the client of that store.
"""

from collections.abc import Collection
from datetime import UTC
from fnmatch import fnmatchcase
from importlib import import_module
from typing import Any

from django.conf import settings

from holon_actors.durable import DurableJobDetails
from holon_actors.durable.client import open_driver, read_records
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.integrations.django import task_flows
from holon_actors.integrations.django.client import jobs
from holon_actors.integrations.django.task_flows import BaseTaskBackend, base, module_of
from holon_actors.jobs import FINISHED, JobNotFound
from holon_actors.runtime import FlowExited


class Backend(BaseTaskBackend):
    """The backend that runs Django's tasks with Holon. It stores each enqueued `@task` as a job,
    which `manage.py holon_worker` runs.

    Example:
        # settings.py
        TASKS = {"default": {"BACKEND": "holon_actors.integrations.django.Backend"}}
    """

    task_class: Any
    supports_async_task = True
    supports_defer = True
    supports_get_result = True
    supports_priority = True

    def __init__(self, alias: str, params: dict[str, Any]) -> None:
        super().__init__(alias, params)
        # "django.tasks", or its backport "django_tasks"
        self._package = task_flows.calling_package()
        # Importing `signals` makes the package follow changes of the setting TASKS.
        import_module(f"{self._package}.signals")
        if self.task_class is base.Task:  # A subclass of this backend may have set its own class.
            self.task_class = import_module(f"{self._package}.base").Task

    def validate_task(self, task: Any) -> None:
        """Check a task, and remember it for the worker. Django calls this for each new one."""
        module_of(task, "backends.base").BaseTaskBackend.validate_task(self, task)
        task_flows.note_task(task)

    def enqueue(self, task: Any, args: Any, kwargs: Any) -> Any:
        """Submit a job as `jobs.submit` does, and return its `TaskResult`."""
        task = task.using(backend=self.alias)  # `using` also validates the task.
        call = task_flows.call_of(task, args, kwargs)
        queue = call["queue_name"]
        if not self.queues and open_driver() is not None and queue not in _all_queues():
            # A `TestEngine` is open, and has flows only for the known queues. A backend without a
            # list of queues accepts any name, so an unknown one falls back to the default queue.
            queue = base.DEFAULT_TASK_QUEUE_NAME
        delay: Any = task.run_after or 0
        if delay and delay.utcoffset() is None:
            delay = delay.astimezone(UTC)
        name = task_flows.flow_name(task, queue)
        job = jobs.submit(name, call, priority=call["priority"], delay=delay)
        result = task_flows.result_of(task, job.id, call)
        module_of(task, "signals").task_enqueued.send(type(self), task_result=result)
        return result

    def get_result(self, result_id: str) -> Any:
        """Return the `TaskResult` of a job. Raises `TaskResultDoesNotExist` if the id is unknown or
        has expired, or its job is of no task that the project defines.
        """
        exceptions = import_module(f"{self._package}.exceptions")
        try:
            details, outcome = jobs._read(lambda: _read_job(str(result_id)))
        except JobNotFound:
            raise exceptions.TaskResultDoesNotExist(result_id) from None
        info = details.info
        call = details.input
        task = None
        if task_flows.is_call(call):
            task_path, _, _ = info.flow.partition("@")
            task = task_flows.find_task(task_path)
        if not task:
            raise exceptions.TaskResultDoesNotExist(
                f"the job {result_id!r} of {info.flow!r} is not from a @task of this project"
            )
        call["enqueued_at"] = call["enqueued_at"] or info.accepted_at
        attempts = sum(step.attempts for step in details.steps)
        started_at = details.steps[0].started_at if details.steps else None
        result = task_flows.result_of(task, info.id, call, attempts, started_at)
        if attempts > 1:
            last_at = task_flows.datetime_of(jobs._read(lambda: _last_start(info.id)) or started_at)
            task_flows.update(result, "READY", last_attempted_at=last_at)
        finished_at = task_flows.datetime_of(info.finished_at)
        if isinstance(outcome, Exception):
            traceback = details.traceback
            if isinstance(outcome, FlowExited):  # `FlowExited` wraps an error such as `SystemExit`.
                outcome = outcome.__cause__ or SystemExit()
                traceback = traceback.rsplit("\nThe above exception was", 1)[0]
            errors = [task_flows.error_of(task, outcome, traceback)]
            task_flows.update(result, "FAILED", finished_at=finished_at, errors=errors)
        elif info.status == "done":
            task_flows.update(result, "SUCCESSFUL", finished_at=finished_at, _return_value=outcome)
        elif info.status == "running":
            task_flows.update(result, "RUNNING")
        return result


async def _read_job(job_id: str) -> tuple[DurableJobDetails, Any]:
    """Return a job with its result or error, if it has one. It never waits for the job."""
    client = jobs._engine
    while True:  # Read again if the job was resumed between the two reads.
        details = await client.describe(job_id)
        if details.info.status not in (*FINISHED, "paused"):
            return details, None
        state = await client._jobs.outcomes.read_final(job_id)
        if state is not None:
            try:
                return details, client.job(job_id)._result_in(state)
            except Exception as error:  # noqa: BLE001  # The error is the job's outcome.
                return details, error


async def _last_start(job_id: str) -> float | None:
    """Return when the last attempt of a job has started."""
    connection = jobs._engine._jobs.connection
    async with connection.time_limit(job_id):
        records = await read_records(connection, job_id)
    starts = (record.rerun_at or record.started_at for record in records if record.kind == "step")
    return max(starts, default=None)


def _backends() -> list[Backend]:
    return [backend for backend in task_flows.task_backends.all() if isinstance(backend, Backend)]


def _all_queues() -> set[str]:
    """Return the default queue, the queues that backends list, and those that tasks name."""
    declared = (queue for backend in _backends() for queue in backend.queues)
    used = (task.queue_name for task in task_flows.defined_tasks().values())
    return {base.DEFAULT_TASK_QUEUE_NAME, *map(str, declared), *map(str, used)}


def check_options() -> None:
    """Raise `ConfigError` if `HOLON["TASKS"]` is invalid, or has a key that matches no task."""
    patterns = task_flows.options_by_pattern()
    urls = getattr(settings, "ROOT_URLCONF", None)
    if urls:
        import_module(urls)  # Views may define tasks.
    if _backends():
        for pattern in patterns:
            if not any(fnmatchcase(path, pattern) for path in task_flows.defined_tasks()):
                raise ConfigError(f'HOLON["TASKS"]["{pattern}"] matches no @task of the project')
    flows_of_tasks(None)  # Building the flows checks their combined options.


def fakes_of(task: Any, function: Any) -> dict[str, Any]:
    """Return what a test engine calls in place of a task, by the names of its steps."""
    fake = task_flows.function_of(task, function)
    return {task_flows.flow_name(task, queue): fake for queue in _all_queues()}


def flows_of_tasks(queues: Collection[str] | None) -> list[Flow[Any, Any]]:
    """Return the flows of all tasks in these queues, or with None in all queues. Raises
    `ConfigError` for a queue that no backend accepts.
    """
    backends = _backends()
    all_queues = sorted(_all_queues())
    for queue in queues or ():
        if queue not in all_queues and all(backend.queues for backend in backends):
            raise ConfigError(
                f"--queue {queue}: the setting TASKS has only {', '.join(all_queues)}"
            )
    tasks = task_flows.defined_tasks().values() if backends else ()
    return [task_flows.flow_of(task, queue) for task in tasks for queue in queues or all_queues]
