"""`use_holon`, which replaces the three parts of a Celery application that talk to its servers.

Those are the connection to the broker (`transport.py`), the result backend (`backend.py`) and the
remote control (`control.py`). All else remains Celery's own code.

Two kinds of worker run the tasks. Celery's own gets them from the bootstep in `deliveries.py`.
Holon's, which `worker.py` sets up, runs them as flows.
"""

import logging
import os
from importlib.util import find_spec
from typing import Any

from holon_actors.errors import MissingExtra
from holon_actors.typed_values.setting_checks import require

_PACKAGE = "holon_actors.integrations.celery"
DEFAULT_SCHEDULER = "celery.beat:PersistentScheduler"
BOOTSTEP = f"{_PACKAGE}.deliveries:Deliveries"
# A takeover fails a running task for good, so a worker's lease has to outlast a short outage.
LEASE_S = 60.0

_log = logging.getLogger("holon_actors.celery")


def use_holon(
    app: Any, *, store: str | os.PathLike[str] | None = None, transactional: bool = True
) -> None:
    """Make a store the broker and the result backend of a Celery application, whatever its settings
    name. `celery worker` and `celery beat` then run as before.

    The call reads no settings and opens no connection, so it can follow `Celery(...)` directly.

    Args:
        app: the `Celery` object.
        store: the path of a SQLite file, or "postgresql://...". By default it is the store of
            Holon's Django app, in which a task is published with the open transaction, or else
            that of the variable `HOLON_STORE`.
        transactional: with False, a task is published at once even in a transaction of Django, as
            on any broker. Add-ons that take a lock in `delay`, such as celery-once, need that.

    Raises:
        ConfigError: an argument is invalid.
    """
    if find_spec("celery") is None:
        raise MissingExtra("celery", "use_holon")

    from celery import Celery, signals  # noqa: PLC0415  # Celery is optional.

    from holon_actors.integrations.celery import celery_private, transport  # noqa: PLC0415
    from holon_actors.integrations.celery.task_store import TaskStore  # noqa: PLC0415

    require("use_holon(app)", app, isinstance(app, Celery), "a Celery application")
    require(
        "use_holon(transactional)", transactional, isinstance(transactional, bool), "True or False"
    )
    celery_private.check_names()
    TaskStore(store, is_transactional=transactional).attach_to(app)
    app.amqp_cls = transport.with_store_connections(app.amqp_cls)
    app.backend_cls = f"{_PACKAGE}.backend:Backend"
    app.control_cls = f"{_PACKAGE}.control:Control"
    app.steps["consumer"].add(BOOTSTEP)
    celery_private.drop_cached_parts(app)
    signals.beat_init.connect(_warn_of_second_scheduler)
    signals.worker_process_init.connect(_join_worker)


def _uses_holon(app: Any) -> bool:
    return str(app.backend_cls).startswith(_PACKAGE)


def _join_worker(**_: Any) -> None:
    """Tell a process of the pool that it belongs to a worker, in case it was not forked."""
    from billiard.process import current_process  # noqa: PLC0415  # Celery is optional.
    from celery import current_app  # noqa: PLC0415

    from holon_actors.integrations.celery.task_store import TaskStore  # noqa: PLC0415

    if _uses_holon(current_app) and current_process().name != "MainProcess":
        TaskStore.of(current_app).workers += 1


def _warn_of_second_scheduler(sender: Any, **_: Any) -> None:
    if not _uses_holon(sender.app):
        return
    from holon_actors.durable.client import SCHEDULING  # noqa: PLC0415  # It is slow to import.
    from holon_actors.integrations.celery.task_store import TaskStore  # noqa: PLC0415

    scheduled: set[str] = set()
    for lease in TaskStore.of(sender.app).peers().leases:
        scheduled.update(lease.capabilities.get(SCHEDULING, ()))
    if not scheduled.isdisjoint(sender.app.conf.beat_schedule):
        _log.warning(
            "a `holon worker` runs beat_schedule too, so its tasks will run twice: stop one of the"
            " two, or name a scheduler in the setting beat_scheduler"
        )
