"""What `holon worker --celery` runs: a flow for each task and queue, with shared processes."""

import math
from collections.abc import Iterator, Sequence
from typing import Any

from celery import Task, signals
from celery.app.defaults import DEFAULTS
from celery.utils.time import rate

from holon_actors import flows, needs
from holon_actors.flows import flow, resource
from holon_actors.integrations.celery import attempts, lifecycle
from holon_actors.integrations.celery.application import BOOTSTEP, DEFAULT_SCHEDULER
from holon_actors.integrations.celery.lifecycle import WorkerSettings, WorkerView
from holon_actors.integrations.celery.messages import (
    ATTEMPT_STEP,
    Attempt,
    Interruption,
    Outcome,
    flow_name,
)
from holon_actors.integrations.celery.task_flows import AnyFlow, task_flow
from holon_actors.util.cgroups import available_cores
from holon_actors.util.posix import IS_POSIX

_GREEN_POOLS = ("gevent", "eventlet")
# What to use in place of each setting of Celery's worker that has no effect.
_REPLACED_SETTINGS = {
    "worker_send_task_events": "use Holon's dashboard and metrics",
    "task_send_sent_event": "use Holon's dashboard and metrics",
    "worker_max_tasks_per_child": "use --max-tasks",
    "worker_max_memory_per_child": "use --max-tasks",
    "worker_log_format": "use setup_logging, or --log-format",
    "worker_task_log_format": "use setup_logging, or --log-format",
}
# What to use in place of each signal that is not sent.
_REPLACED_SIGNALS = {
    "after_setup_logger": "use setup_logging, or --log-level and --log-format",
    "after_setup_task_logger": "use setup_logging, or --log-level and --log-format",
    "heartbeat_sent": "use --health",
    "worker_shutting_down": "use worker_shutdown",
    "worker_before_create_process": "use worker_process_init",
    "task_unknown": "such a task stays queued, as `holon jobs` shows",
    "task_rejected": "the job of such a message fails",
}


def start_worker(app: Any, app_path: str, store: str, concurrency: int | None) -> WorkerView:
    """Set up the main process of a worker, which imports the application's tasks."""
    pool = app.conf.worker_pool
    default_concurrency = app.conf.worker_concurrency or math.ceil(available_cores())
    if pool == "solo":
        default_concurrency = 1
    settings = WorkerSettings(
        app_path=app_path,
        store_address=store,
        concurrency=concurrency or int(default_concurrency),
        has_processes=IS_POSIX and pool not in ("threads", *_GREEN_POOLS),
    )
    return WorkerView(settings)


def flows_of(worker: WorkerView, queues: Sequence[str]) -> list[AnyFlow]:
    """Return the flows of all tasks in these queues, by default in those of the application."""
    app = worker.app
    run_attempt, handle_interruption = _steps_of(worker)
    # Copies of a flow share its function, whose hints are then examined only once.
    unlimited = task_flow("celery.task", run_attempt, handle_interruption)
    task_flows = []
    for task_name, task in app.tasks.items():
        template = unlimited
        starts_per_s = rate(task.rate_limit)
        if starts_per_s and not app.conf.worker_disable_rate_limits:
            step = flows.throttle(run_attempt, 1 / starts_per_s)
            template = task_flow("celery.task", step, handle_interruption)
        for queue in queues or app.amqp.queues.consume_from:
            name = flow_name(task_name, str.__str__(queue))
            task_flows.append(template.with_meta(name=name))
    return task_flows


def _steps_of(main_worker: WorkerView) -> tuple[AnyFlow, AnyFlow]:
    """Return the two steps. All tasks share them, and thereby their limit and their processes."""
    settings = main_worker.settings

    @resource
    def celery_worker() -> Iterator[WorkerView]:
        yield from lifecycle.main_process(main_worker)

    @resource
    def celery_process() -> Iterator[WorkerView]:
        yield from lifecycle.task_process(settings)

    place = celery_process if settings.has_processes else celery_worker

    @flow(
        name=ATTEMPT_STEP,
        isolation="process" if settings.has_processes else "thread",
        max_concurrency=settings.concurrency,
        idempotent=False,
    )
    def run_attempt(attempt: Attempt, worker: WorkerView = needs(place)) -> Outcome:
        return attempts.run_attempt(worker, attempt)

    @flow(name="celery.interruption", isolation="thread")
    def handle(interruption: Interruption, worker: WorkerView = needs(celery_worker)) -> Outcome:
        return attempts.handle_interruption(worker, interruption)

    return run_attempt, handle


def warnings_of(worker: WorkerView) -> Iterator[str]:
    """Yield a sentence for each part of the application that has no effect on Holon's worker."""
    app = worker.app
    if worker.other_store is not None:
        yield f"the application publishes to {worker.other_store}, which is not this worker's store"
    for name, advice in _REPLACED_SETTINGS.items():
        value = app.conf.get(name)
        if value and value != DEFAULTS[name]:
            yield f"Celery's setting {name} has no effect: {advice}"
    for name, advice in _REPLACED_SIGNALS.items():
        if getattr(signals, name).receivers:
            yield f"Celery's signal {name} is not sent: {advice}"
    for task in app.tasks.values():
        if task.Strategy != Task.Strategy:
            yield f"the Strategy of the task {task.name} is not used: run it on `celery worker`"
    if any(steps - {BOOTSTEP} for steps in app.steps.values()):
        yield "Celery's bootsteps do not run: use the signals worker_init and worker_shutdown"
    if app.conf.worker_pool in _GREEN_POOLS:
        yield f"tasks run in threads, and not on {app.conf.worker_pool}"
    if app.conf.beat_schedule and app.conf.beat_scheduler != DEFAULT_SCHEDULER:
        yield "beat_scheduler is set, so beat_schedule is left to `celery beat`"
    if not worker.settings.has_processes and _has_time_limits(app):
        yield "time limits have no effect on tasks that run in threads"


def _has_time_limits(app: Any) -> bool:
    if app.conf.task_time_limit or app.conf.task_soft_time_limit:
        return True
    return any(task.time_limit or task.soft_time_limit for task in app.tasks.values())
