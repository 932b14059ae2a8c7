"""Registers Holon's system checks with Django, and creates the store's tables in `migrate`.

The *store* is the database in which Holon keeps the project's jobs.
"""

import re
from typing import Any

from django.apps import AppConfig
from django.conf import settings
from django.core import checks
from django.db import connections, router
from django.db.models.signals import post_migrate

from holon_actors.errors import HolonError
from holon_actors.integrations.django.store_settings import project_store, with_options
from holon_actors.storage.addresses import store_at


class HolonConfig(AppConfig):
    """The app with the label "holon"."""

    name = "holon_actors.integrations.django"
    label = "holon"

    def ready(self) -> None:
        """Connect to Django, but not yet to the store."""
        checks.register(_check_settings)
        checks.register(_check_sqlite)
        post_migrate.connect(_create_store, sender=self)


def _check_settings(**_: Any) -> list[checks.Error]:
    try:
        store_at(project_store().address)
        if getattr(settings, "HOLON", {}).get("TASKS", {}) != {}:
            from holon_actors.integrations.django.backend import check_options  # noqa: PLC0415

            check_options()
    except HolonError as error:
        return [checks.Error(str(error), id="holon.E001")]
    return []


def _check_sqlite(**_: Any) -> list[checks.Warning]:
    return [
        checks.Warning(
            'a transaction that reads and then writes fails with "database is locked" while a job'
            " or a request writes to SQLite",
            hint=f'Add "transaction_mode": "IMMEDIATE" to DATABASES["{alias}"]["OPTIONS"].',
            id="holon.W001",
        )
        for alias, database in connections.settings.items()
        if _defers_write_lock(database)
    ]


def _defers_write_lock(database: dict[str, Any]) -> bool:
    """Return whether a database is a SQLite file whose transactions lock at their first write."""
    if not database["ENGINE"].endswith(("sqlite3", "spatialite")):
        return False
    if re.search(":memory:|mode=(memory|ro)", str(database["NAME"])):
        return False
    mode = str(database["OPTIONS"].get("transaction_mode")).upper()
    return mode not in ("IMMEDIATE", "EXCLUSIVE")


def _create_store(using: str, **_: Any) -> None:
    """Create the store's tables, if `using` is the alias of the database that the store follows."""
    from holon_actors.blocking import DurableEngine  # noqa: PLC0415  # slow to import

    store = project_store()
    if using == store.alias and router.allow_migrate(using, HolonConfig.label):
        with DurableEngine(with_options(store.address, create="all")) as client:
            client.suspended()  # Any first request creates the tables.
