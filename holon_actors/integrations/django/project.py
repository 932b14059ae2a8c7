"""Finds the flows, tasks, schedules and entities that the workers of a Django project run.

They are in the `tasks.py` of the installed apps, which lists its stored actors in `holon_entities`.
A worker serves some *queues*. A `@task` or a schedule may name its queue, and everything else
belongs to the queue "default".

The result is a `DurableFile`: all that `holon worker` would otherwise find in the one Python file
that it is given.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import replace
from importlib.util import find_spec
from typing import Any

from django.apps import apps
from django.conf import settings
from django.utils.module_loading import module_has_submodule

from holon_actors.cli.input.loading import public_values
from holon_actors.cli.servers.durable_file import DurableFile
from holon_actors.cli.servers.served_flows import flows_of_packages, warn_of_skipped_modules
from holon_actors.durable import Schedule
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.loading_errors import NoFlows
from holon_actors.runtime.django_calls import default_concurrency

DEFAULT_QUEUE = "default"


def load_project(
    queues: Collection[str] | None = None, packages: Sequence[str] = ()
) -> DurableFile:
    """Import the `tasks.py` of all apps and further packages, and return what belongs to these
    queues, by default to any. Raises FlowLoadError, and `ConfigError` for an unknown queue.
    """
    configs = apps.get_app_configs()
    modules = [f"{app.name}.tasks" for app in configs if module_has_submodule(app.module, "tasks")]
    modules = list(dict.fromkeys([*modules, *packages]))
    flows = []
    for module in modules:
        with suppress(NoFlows):
            flows += flows_of_packages([module])
    file = replace(DurableFile.of(None, flows, modules), concurrency=default_concurrency())
    tasks = _flows_of_tasks(queues)
    schedules = [
        value for value in public_values(None, modules) if issubclass(type(value), Schedule)
    ]
    if queues is not None:
        schedules = [
            schedule for schedule in schedules if (schedule._queue or DEFAULT_QUEUE) in queues
        ]
    file = replace(file, schedules=list(dict.fromkeys(schedules)))
    if queues is not None and DEFAULT_QUEUE not in queues:
        return replace(file, flows=tasks, entities=[])
    warn_of_skipped_modules(modules)
    file = file.with_imported(None, modules)
    # A deploy may add an app, so the modules of tasks are not what identifies this worker.
    sources = ["django", *sorted(packages), *sorted(queues or ())]
    return replace(file, flows=file.flows + tasks, sources=sources)


def _flows_of_tasks(queues: Collection[str] | None) -> list[Flow[Any, Any]]:
    if hasattr(settings, "TASKS") and (find_spec("django.tasks") or find_spec("django_tasks")):
        from holon_actors.integrations.django.backend import flows_of_tasks  # noqa: PLC0415

        return flows_of_tasks(queues)
    for queue in set(queues or ()) - {DEFAULT_QUEUE}:
        raise ConfigError(f"--queue {queue}: only a @task has a queue, and the project has none")
    return []
