"""`holon worker --celery`: adds the tasks of a Celery application to what a worker runs."""

# Celery is optional, and the rest is slow to import.
# ruff: noqa: PLC0415

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING, Any

from holon_actors.cli.options.params import split_at_commas
from holon_actors.cli.servers.logs import notice
from holon_actors.errors import ConfigError, MissingExtra
from holon_actors.flows.loading_errors import FlowLoadError

if TYPE_CHECKING:
    from holon_actors.cli.servers.durable_file import DurableFile

# Celery waits for running tasks without a limit, and one without `acks_late` is lost if it is cut
# short. So this replaces the default of `--drain-timeout`.
CELERY_DRAIN_S = 86_400.0


def store_of_app(app_path: str) -> str:
    """Return the store that an application has given to `use_holon`. Raises `ConfigError`."""
    from holon_actors.integrations.celery.task_store import TaskStore

    address = TaskStore.of(_import_app(app_path)).address
    if address is None:
        raise ConfigError("--celery needs a store: specify --store, or run manage.py holon_worker")
    return address


def load_with_tasks(
    target: str | None, packages: Sequence[str], store: str, options: dict[str, Any]
) -> DurableFile:
    """Return the tasks and schedules of `--celery`, and what FILE and `--import` have."""
    app = _import_app(options["celery"])

    from holon_actors.cli.servers.durable_file import DurableFile, load_durable
    from holon_actors.integrations.celery.application import LEASE_S
    from holon_actors.integrations.celery.beat import schedules_of
    from holon_actors.integrations.celery.worker import flows_of, start_worker, warnings_of

    worker = start_worker(app, options["celery"], store, options["concurrency"])
    for warning in warnings_of(worker):
        notice(f"warning: {warning}")
    file = load_durable(target, packages) if target or packages else DurableFile([], [], [])
    queues = split_at_commas(",".join(options["queues"]))
    schedules = schedules_of(app)
    has_own_work = file.flows or file.imported or file.schedules or file.entities
    return replace(
        file,
        flows=file.flows + flows_of(worker, list(dict.fromkeys(queues))),
        schedules=file.schedules + schedules,
        punctual_flows=[
            schedule.flow for schedule in schedules if not isinstance(schedule.flow, str)
        ],
        lease_s=None if has_own_work else LEASE_S,
        concurrency=worker.concurrency,
    )


def _import_app(app_path: str) -> Any:
    if find_spec("celery") is None:
        raise MissingExtra("celery", "--celery")

    from celery import Celery
    from celery.app.utils import find_app

    if str(Path.cwd()) not in sys.path:
        sys.path.insert(0, str(Path.cwd()))
    try:
        app = find_app(app_path)
    except Exception as error:
        raise FlowLoadError(f"--celery {app_path}", f"{type(error).__name__}: {error}") from error
    if not isinstance(app, Celery):
        raise ConfigError(
            f"--celery {app_path}: expected a Celery application, as in shop.celery:app"
        )
    return app
