"""Sets up a Celery application in each process of a worker, and sends the worker's signals.

Celery forks the processes of its tasks, so they inherit what `worker_init` has set up. Holon starts
them afresh, and therefore sends that signal in each of them too.
"""

import logging
import os
import socket
from collections.abc import Iterator
from contextvars import ContextVar, copy_context
from dataclasses import dataclass, field
from typing import Any

from celery import current_task, signals
from celery.app.trace import setup_worker_optimizations
from celery.app.utils import find_app
from celery.result import denied_join_result
from celery.utils.log import task_logger

from holon_actors.integrations.celery.task_store import TaskStore


@dataclass(frozen=True, kw_only=True)
class WorkerSettings:
    """What each process needs to set itself up."""

    app_path: str  # As for `celery --app`.
    store_address: str = field(repr=False)
    concurrency: int
    has_processes: bool  # False if tasks run in threads.


class WorkerView:
    """The worker as one of its processes sees it, and the `sender` of its signals."""

    def __init__(self, settings: WorkerSettings) -> None:
        self.settings = settings
        # Receivers of signals know these four attributes from Celery's worker.
        self.app = find_app(settings.app_path)
        self.hostname = f"celery@{socket.gethostname()}"
        self.concurrency = settings.concurrency
        self.pool_cls = "prefork" if settings.has_processes else "threads"
        # The context variables that the setup of a task's process has set, with their values.
        self.variables: dict[ContextVar[Any], Any] = {}

        store = TaskStore.of(self.app)
        # This sets up Django, and imports the tasks. The loader's `init_worker` makes the same two
        # calls, but would not repeat them after a failure.
        self.app.loader.import_default_modules()
        self.app.loader.on_worker_init()
        # The name of the store that the application would use, if that is not the worker's.
        self.other_store = store.use_in_worker(settings.store_address)
        setup_worker_optimizations(self.app, self.hostname)
        self._send_init_signals()
        task_logger.addHandler(_TaskNamer())
        self.channel: Any = self.app.connection_for_read().channel()

    def _send_init_signals(self) -> None:
        app = self.app
        signals.celeryd_init.send(sender=self.hostname, instance=self, conf=app.conf, options={})
        signals.setup_logging.send(
            sender=None,
            loglevel=logging.root.level,
            logfile=None,
            format=app.conf.worker_log_format,
            colorize=False,
        )
        signals.worker_init.send(sender=self)
        signals.celeryd_after_setup.send(sender=self.hostname, instance=self, conf=app.conf)


class _TaskNamer(logging.NullHandler):
    """Adds the running task to the records of `get_task_logger`, for Holon's log formats.

    It is a handler because a logger's filters do not see the records of the loggers below it.
    """

    def handle(self, record: logging.LogRecord) -> bool:
        if current_task and current_task.request.id:
            record.holon_task = f"{current_task.name}[{current_task.request.id}]"
        return True


def main_process(worker: WorkerView) -> Iterator[WorkerView]:
    """The resource of the worker's main process."""
    signals.worker_ready.send(sender=worker)
    try:
        yield worker
    finally:
        signals.worker_shutdown.send(sender=worker)


def task_process(settings: WorkerSettings) -> Iterator[WorkerView]:
    """The resource of a process that runs tasks."""
    before_setup = copy_context()
    worker = WorkerView(settings)
    worker.app.loader.init_worker_process()
    signals.worker_process_init.send(sender=worker.hostname)
    # A resource has a context of its own. But tasks expect what imports and signals have set in it,
    # such as the rounding of `decimal` or Django's language.
    for variable, value in copy_context().items():
        if variable not in before_setup or before_setup[variable] is not value:
            worker.variables[variable] = value
    try:
        # As in Celery, `get()` within a task raises an error instead of risking a deadlock.
        with denied_join_result():
            yield worker
    finally:
        signals.worker_process_shutdown.send(sender=worker.hostname, pid=os.getpid(), exitcode=0)
