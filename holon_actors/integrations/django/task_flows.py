"""Runs a `@task` of Django as a flow of one function.

`enqueue` stores a call of a task as a *job*, whose input is a `TaskCall`, and a worker runs that
job with the task's flow. A task has one flow for each queue, named `PATH` or `PATH@QUEUE`, where
`PATH` is the dotted path of its function. A worker therefore claims only the jobs of its queues.
`HOLON["TASKS"]` gives the flows options such as retries, by patterns of paths.

A project may use both `django.tasks` and its backport `django_tasks`. The names that are equal in
both packages are imported here from one of them. For all other names, `module_of` picks the package
that has defined the task.
"""

import asyncio
import json
import logging
import re
import sys
from collections.abc import Mapping
from datetime import UTC, datetime
from fnmatch import fnmatchcase
from functools import partial
from importlib import import_module
from importlib.util import find_spec
from inspect import iscoroutinefunction
from traceback import format_exception, walk_stack
from typing import Any, TypedDict

import django
from asgiref.sync import sync_to_async
from django.conf import settings
from django.utils.log import AdminEmailHandler
from django.utils.module_loading import autodiscover_modules, import_string

from holon_actors.errors import ConfigError
from holon_actors.flows import Flow, current_call, flow, now
from holon_actors.flows.combinators.failure import RetryBody
from holon_actors.flows.inputs import bind_input, parameters_of
from holon_actors.flows.running import current_step
from holon_actors.integrations.django.store_settings import InvalidSettings
from holon_actors.runtime.nesting import current_execution
from holon_actors.util.annotations import signature_of
from holon_actors.util.libraries import TASK_PACKAGES, package_of_task
from holon_actors.util.tracebacks import mark_as_logged

_IS_BACKPORT = django.VERSION < (6,) or (
    settings.configured and "django_tasks" in settings.INSTALLED_APPS
)
_PACKAGE = "django_tasks" if _IS_BACKPORT else "django.tasks"

if find_spec(_PACKAGE) is None:
    raise ImportError("before Django 6, @task needs a package: pip install 'django-tasks>=0.12'")

task_backends = import_module(_PACKAGE).task_backends
base = import_module(f"{_PACKAGE}.base")
BaseTaskBackend = import_module(f"{_PACKAGE}.backends.base").BaseTaskBackend
normalize_json = import_module(
    "django_tasks.utils" if _IS_BACKPORT else "django.utils.json"
).normalize_json

FORMAT = 1  # the version of the format of `TaskCall`
_LIMITS = ("max_concurrency", "global_concurrency", "global_rate")
_OPTIONS = ("retries", "retry_on", "timeout", "isolation", "idempotent", "requires", *_LIMITS)
_WORKER_ID = "holon"  # A store does not record which worker ran an attempt.

_tasks: dict[str, Any] = {}  # all known tasks, by their `module_path`


class TaskCall(TypedDict):
    """What `enqueue` was called with."""

    args: list[Any]
    kwargs: dict[str, Any]
    backend: str
    queue_name: str
    priority: int
    run_after: float | None
    enqueued_at: float | None  # None if a schedule has submitted the job
    task_format: int


def module_of(task: Any, name: str) -> Any:
    """Return a module, such as "signals", of the package that has defined a task."""
    return import_module(f"{package_of_task(task)}.{name}")


def calling_package() -> str:
    """Return which of the two packages is creating a backend.

    Both pass the same arguments, so only the call stack shows it.
    """
    callers = (frame.f_globals.get("__name__") for frame, _ in walk_stack(sys._getframe()))
    return next((str(name) for name in callers if name in TASK_PACKAGES), _PACKAGE)


def note_task(task: Any) -> None:
    """Remember a task as it was defined. `using` makes copies of it."""
    earlier = _tasks.get(task.module_path)
    if earlier is None or earlier.func is not task.func:
        _tasks[task.module_path] = task


def defined_tasks() -> dict[str, Any]:
    """Import the `tasks.py` of all apps, and return the tasks by their paths. Those of other
    backends count too, because of `using(backend=...)`.
    """
    autodiscover_modules("tasks")
    for name, module in sys.modules.copy().items():
        if ".tasks" not in name:
            continue
        for value in list(getattr(module, "__dict__", {}).values()):
            if package_of_task(value):
                note_task(value)
    return _tasks


def find_task(path: str) -> Any:
    """Return the task at a path, or None. The path comes from a store, so it is never imported."""
    return _tasks.get(path) or defined_tasks().get(path)


def options_by_pattern() -> dict[str, dict[str, Any]]:
    """Return `HOLON["TASKS"]`. Raises `ConfigError` with the path of what is invalid."""
    by_pattern = _mapping('HOLON["TASKS"]', getattr(settings, "HOLON", {}).get("TASKS", {}))
    return {
        key: _check_options(f'HOLON["TASKS"]["{key}"]', options)
        for key, options in by_pattern.items()
    }


def options_of(path: str) -> dict[str, Any]:
    """Return a task's options. Longer patterns override shorter ones, and its exact path all."""
    by_pattern = options_by_pattern()
    options: dict[str, Any] = {}
    for pattern in sorted(by_pattern, key=lambda pattern: (pattern == path, len(pattern))):
        if fnmatchcase(path, pattern):
            options |= by_pattern[pattern]
    if options.get("retry_on") and options.get("retries") is None:
        raise InvalidSettings(f'HOLON["TASKS"] gives {path} "retry_on", but no "retries"')
    return {name: value for name, value in options.items() if value is not None}


def _mapping(where: str, value: object) -> dict[str, Any]:
    if not (isinstance(value, Mapping) and all(isinstance(key, str) for key in value)):
        raise InvalidSettings(f"{where} is {value!r}: expected a dict whose keys are strings")
    return dict(value)


def _check_options(where: str, setting: object) -> dict[str, Any]:
    """Return the options of one pattern. Raises `InvalidSettings`, which names them as `where`."""
    options = _mapping(where, setting)
    for name, value in options.items():
        if name not in _OPTIONS:
            raise InvalidSettings(f'{where}["{name}"]: expected one of {", ".join(_OPTIONS)}')
        try:
            options[name] = _imported(value) if name == "retry_on" else value
            # Building a flow with the option checks its value.
            flow(lambda: None, **{"retries": 0, name: options[name]})
        except (ConfigError, ImportError, TypeError, ValueError) as error:
            raise InvalidSettings(f'{where}["{name}"]: {error}') from None
    return options


def _imported(value: object) -> object:
    """Import the dotted paths in a value. Settings cannot import most modules themselves."""
    if isinstance(value, list | tuple):
        return tuple(map(_imported, value))
    return import_string(value) if isinstance(value, str) else value


def flow_name(task: Any, queue: str) -> str:
    """Return the name of the jobs of a task in a queue."""
    path: str = task.module_path
    return path if queue == base.DEFAULT_TASK_QUEUE_NAME else f"{path}@{queue}"


def flow_of(task: Any, queue: str) -> Flow[Any, Any]:
    """Return the flow that runs the jobs of a task in a queue."""
    options = options_of(task.module_path)
    task_flow: Flow[Any, Any] = flow(function_of(task), name=flow_name(task, queue), **options)
    return task_flow


def function_of(task: Any, fake: Any = None) -> partial[Any]:
    """Return a function that takes a `TaskCall`, and runs the task, or a fake in its place."""
    run = _run_async if iscoroutinefunction(fake or task.func) else _run
    return partial(run, task.func.__module__, task.module_path, fake)


def scheduled_call(task: Any, data: Any) -> tuple[str, TaskCall]:
    """Return the flow's name and the input for the jobs of a schedule. Raises `FlowInputError`."""
    function = partial(task.func, None) if task.takes_context else task.func
    bound = bind_input(task.module_path, parameters_of(signature_of(function)), data)
    call = call_of(task, bound.args, dict(bound.kwargs))
    call["enqueued_at"] = call["run_after"] = None
    return flow_name(task, call["queue_name"]), call


def call_of(task: Any, args: Any, kwargs: Any) -> TaskCall:
    """Return the input of a job. Raises as Django does for arguments that are not JSON."""
    return TaskCall(
        args=_as_json(args),
        kwargs=_as_json(kwargs),
        backend=task.backend,
        queue_name=_as_json(task.queue_name),
        priority=int(task.priority),
        run_after=None if task.run_after is None else task.run_after.timestamp(),
        enqueued_at=now().timestamp(),
        task_format=FORMAT,
    )


def is_call(value: object) -> bool:
    """Return whether the input of a job is a `TaskCall` that this version can read."""
    return isinstance(value, dict) and value.get("task_format") == FORMAT


def _as_json(value: Any) -> Any:
    # `normalize_json` alone would leave subclasses, such as Django's choices.
    return json.loads(json.dumps(normalize_json(value)))


def datetime_of(timestamp: float | None) -> datetime | None:
    """Return a time as `timezone.now()` would, or the nearest one that `datetime` can hold."""
    zone = UTC if settings.USE_TZ else None
    if timestamp is None:
        return None
    try:
        return datetime.fromtimestamp(timestamp, zone)
    except ValueError, OverflowError:  # As a float, `datetime.max` rounds up to the year 10000.
        nearest = datetime.max if timestamp > 0 else datetime.min
        return nearest.replace(tzinfo=zone)


def result_of(
    task: Any, job_id: str, call: TaskCall, attempts: int = 0, started_at: float | None = None
) -> Any:
    """Return the `TaskResult` of a job, with the status READY."""
    return module_of(task, "base").TaskResult(
        task=task.using(
            backend=call["backend"],
            queue_name=call["queue_name"],
            priority=call["priority"],
            run_after=datetime_of(call["run_after"]),
        ),
        id=job_id,
        status=module_of(task, "base").TaskResultStatus.READY,
        enqueued_at=datetime_of(call["enqueued_at"] or started_at),
        started_at=datetime_of(started_at),
        last_attempted_at=datetime_of(started_at),
        finished_at=None,
        args=call["args"],
        kwargs=call["kwargs"],
        backend=call["backend"],
        errors=[],
        worker_ids=[_WORKER_ID] * attempts,
    )


def update(result: Any, status: str, **fields: Any) -> None:
    """Change a `TaskResult`. It is frozen for all but its backend."""
    for name, value in {"status": type(result.status)[status], **fields}.items():
        object.__setattr__(result, name, value)


def error_of(task: Any, error: BaseException, traceback: str = "") -> Any:
    """Return the `TaskError` of an exception.

    A stored traceback is changed to look like Python's: without the flow's path, and with the
    module in the name of the class.
    """
    kind = type(error)
    path = f"{kind.__module__}.{kind.__qualname__}"
    traceback = re.sub(r"(?m)^flow path: .*\n", "", traceback)
    traceback = re.sub(rf"(?m)^{kind.__name__}(?=: |$)", path.removeprefix("builtins."), traceback)
    return module_of(task, "base").TaskError(
        exception_class_path=path, traceback=traceback or "".join(format_exception(error))
    )


class _Attempt:
    """One run of a task, with its signals. Only the last attempt sends `task_finished`."""

    def __init__(self, module: str, path: str, call: Any) -> None:
        if not is_call(call):
            raise ConfigError(
                f"{path} is a @task, and this job is not from its enqueue(), or from a newer Holon"
            )
        import_module(module)  # A worker process may not have imported the task yet.
        running = current_call()
        self._result = result_of(
            find_task(path), running.job_id or "", call, running.attempt, now().timestamp()
        )
        self._sender = type(self._result.task.get_backend())
        self._signals = module_of(self._result.task, "signals")
        self._execution = current_execution.get()
        step = current_step.get()
        self._used_retries = running.attempt - 1 if step is None else step.used_retries

    def start(self) -> None:
        update(self._result, "RUNNING")
        self._signals.task_started.send(self._sender, task_result=self._result)

    def call(self, fake: Any) -> Any:
        result = self._result
        context = module_of(result.task, "base").TaskContext(task_result=result)
        args = [context, *result.args] if result.task.takes_context else result.args
        return (fake or result.task.func)(*args, **result.kwargs)

    def succeed(self, value: Any) -> None:
        if not self._is_abandoned():
            self._finish("SUCCESSFUL", _return_value=value)

    def fail(self, error: BaseException) -> None:
        """Report a failure. Call this in an `except` block: Django logs the current exception."""
        if self._is_abandoned() or self._is_retried(error):
            return
        self._finish("FAILED", errors=[error_of(self._result.task, error)])
        if _writes_errors(self._signals.logger):
            mark_as_logged(error, self._result.id)

    def _is_abandoned(self) -> bool:
        """Return whether this thread has outlived a timeout or a cancellation of its attempt."""
        execution = self._execution
        if execution is None:
            return False
        return execution.withdrawn or execution.is_abandoned

    def _is_retried(self, error: BaseException) -> bool:
        """Return whether the flow's options give the task another attempt after this error."""
        body = flow_of(self._result.task, self._result.task.queue_name).body
        if not isinstance(body, RetryBody) or self._used_retries >= body.policy.max_retries:
            return False
        return body.covers(error if isinstance(error, Exception) else RuntimeError(error))

    def _finish(self, status: str, **fields: Any) -> None:
        """Give the result its final status, and send Django's signal `task_finished`."""
        update(self._result, status, finished_at=datetime_of(now().timestamp()), **fields)
        # The error of a receiver is logged, and does not change the outcome.
        self._signals.task_finished.send_robust(self._sender, task_result=self._result)


def _writes_errors(logger: Any) -> bool:
    """Return whether the errors of `logger` are written anywhere.

    Mail does not count, which is all that Django's own handlers send without DEBUG.
    """
    record = logging.makeLogRecord({"name": logger.name, "levelno": logging.ERROR})
    is_enabled = logger.isEnabledFor(logging.ERROR)
    handlers = []
    while logger is not None:
        handlers += logger.handlers
        logger = logger.parent if logger.propagate and logger is not logging.root else None
    silent_kinds = (AdminEmailHandler, logging.NullHandler)
    writing = (handler for handler in handlers if not isinstance(handler, silent_kinds))
    is_written = any(
        handler.level <= record.levelno and handler.filter(record) for handler in writing
    )
    return bool(is_enabled) and (is_written or not handlers)


def _run(module: str, path: str, fake: Any, call: Any) -> Any:
    """Run one attempt of the task at `path`, or of `fake` in its place. `call` is a `TaskCall`."""
    attempt = _Attempt(module, path, call)
    try:
        attempt.start()
        value = _as_json(attempt.call(fake))
    except (Exception, SystemExit, asyncio.CancelledError) as error:
        attempt.fail(error)
        raise
    attempt.succeed(value)
    return value


async def _run_async(module: str, path: str, fake: Any, call: Any) -> Any:
    """Do what `_run` does, for an async task."""
    attempt = _Attempt(module, path, call)
    try:
        await sync_to_async(attempt.start)()
        value = _as_json(await attempt.call(fake))
    except (Exception, SystemExit, asyncio.CancelledError) as error:
        task = asyncio.current_task()
        is_cancelled = isinstance(error, asyncio.CancelledError) and task and task.cancelling()
        if not is_cancelled:
            await sync_to_async(attempt.fail)(error)
        raise
    await sync_to_async(attempt.succeed)(value)
    return value
