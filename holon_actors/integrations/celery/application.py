"""`use_holon`, which replaces the three parts of a Celery application that talk to its servers.

Those are the connection to the broker (`transport.py`), the result backend (`backend.py`) and the
remote control (`control.py`). All else remains Celery's own code. `worker.py` has the other side.
"""

from __future__ import annotations

import logging
import os
from importlib.util import find_spec
from typing import Any

from holon_actors.errors import MissingExtra
from holon_actors.typed_values.setting_checks import require

_PACKAGE = "holon_actors.integrations.celery"
DEFAULT_SCHEDULER = "celery.beat:PersistentScheduler"

_log = logging.getLogger("holon_actors.celery")


def use_holon(app: Any, *, store: str | os.PathLike[str] | None = None) -> None:
    """Make a store the broker and the result backend of a Celery application, whatever its settings
    name. `holon worker --celery` then runs its tasks and its `beat_schedule`.

    The call reads no settings and opens no connection, so it can follow `Celery(...)` directly.

    Args:
        app: the `Celery` object.
        store: the path of a SQLite file, or "postgresql://...". By default it is the store of
            Holon's Django app, in which a task is published with the open transaction, or else
            that of the variable `HOLON_STORE`.

    Raises:
        ConfigError: an argument is invalid.
    """
    if find_spec("celery") is None:
        raise MissingExtra("celery", "use_holon")

    from celery import Celery, signals  # noqa: PLC0415  # Celery is optional.

    from holon_actors.integrations.celery import celery_private, transport  # noqa: PLC0415
    from holon_actors.integrations.celery.task_store import TaskStore  # noqa: PLC0415

    require("use_holon(app)", app, isinstance(app, Celery), "a Celery application")
    celery_private.check_names()
    TaskStore(store).attach_to(app)
    app.amqp_cls = transport.with_store_connections(app.amqp_cls)
    app.backend_cls = f"{_PACKAGE}.backend:Backend"
    app.control_cls = f"{_PACKAGE}.control:Control"
    celery_private.drop_cached_parts(app)
    signals.beat_init.connect(_warn_of_second_scheduler)


def _warn_of_second_scheduler(sender: Any, **_: Any) -> None:
    settings = sender.app.conf
    uses_holon = str(sender.app.backend_cls).startswith(_PACKAGE)
    if uses_holon and settings.beat_schedule and settings.beat_scheduler == DEFAULT_SCHEDULER:
        _log.warning(
            "Holon's workers run beat_schedule too, so its tasks will run twice: stop `celery"
            " beat`, or name its scheduler in the setting beat_scheduler"
        )
