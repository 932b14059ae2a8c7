"""The store of one Celery application: its jobs, and the values beside them.

A message becomes a job with the id of its task. Celery may publish an id again, and such a message
gets a *further job*, with the id `ID~RANDOM` and the tag `ID`.

Celery also keeps states of tasks that have no job, such as the rest of a failed chain. So states,
revocations, groups and chords are expiring values, whose names start with the prefixes below.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Coroutine
from functools import cache
from typing import Any, TypeVar

from holon_actors import blocking
from holon_actors.durable import StoreUnavailable
from holon_actors.durable.client import ExpiringValues
from holon_actors.errors import ConfigError
from holon_actors.storage.addresses import store_at
from holon_actors.util.libraries import django_app

STATE = "celery state "
REVOKED = "celery revoked "
GROUP = "celery group "
CHORD = "celery chord "

# The two values of a revocation.
DISCARDED = "discarded"
TERMINATED = "terminated"

_TAG_MAX = 128

T = TypeVar("T")


class TaskStore:
    """Finds the store at each use, because Django is set up after `use_holon` is called."""

    def __init__(self, address: str | os.PathLike[str] | None) -> None:
        self.address = None if address is None else os.fspath(address)
        self._is_in_worker = False
        self._client_of = cache(blocking.DurableEngine)
        if self.address is not None:
            self._client_of(self.address)  # An invalid address raises here.

    def attach_to(self, app: Any) -> None:
        """Make this the store of an application."""
        app._holon_store = self

    @staticmethod
    def of(app: Any) -> TaskStore:
        """Return the store of an application. Raises `ConfigError`."""
        store: TaskStore | None = getattr(app, "_holon_store", None)
        if store is None:
            raise ConfigError(
                f"the Celery application {app.main!r} does not use Holon: add use_holon(app)"
            )
        return store

    def use_in_worker(self, address: str) -> str | None:
        """Switch to a worker's store. Returns the name of the store that this replaces, if any."""
        self._is_in_worker = True
        own_name = None
        if self.address is not None or self.follows_django:
            own_name = self.jobs._engine._store.name
        if own_name == store_at(address).name:
            return None
        self.address = address
        return own_name

    @property
    def follows_django(self) -> bool:
        """True if the store is that of Holon's Django app."""
        return self.address is None and django_app() is not None

    @property
    def jobs(self) -> blocking.DurableEngine:
        """The client of the store. Raises `ConfigError` if there is no store."""
        if self.follows_django:
            client: blocking.DurableEngine = django_app().jobs
            return client
        address = self.address or os.environ.get("HOLON_STORE")
        if not address:
            raise ConfigError(
                "use_holon(app) has no store: pass store=, set HOLON_STORE, or add"
                ' "holon_actors.integrations.django" to INSTALLED_APPS'
            )
        return self._client_of(address)

    @property
    def values(self) -> ExpiringValues:
        """The values of the store."""
        return ExpiringValues(self.jobs._engine, self._run)

    def _run(self, call: Callable[[], Coroutine[Any, Any, T]]) -> T:
        return self.despite_outages(lambda: self.jobs._read(call))

    def despite_outages(self, operation: Callable[[], T]) -> T:
        """Call an operation on the store. A worker repeats it until the store responds."""
        while True:
            try:
                return operation()
            except StoreUnavailable:
                if not self._is_in_worker:
                    raise

    def is_in_transaction(self) -> bool:
        """Return whether a submit would take effect only with a commit of Django."""
        if not self.follows_django:
            return False
        from django.db import connections  # noqa: PLC0415  # Django is optional.

        databases = connections.all(initialized_only=True)
        return any(database.connection and not database.autocommit for database in databases)

    def has_job(self, job_id: str) -> bool:
        """Return whether a job with this id exists."""
        ((_, job),) = self.values.get_with_jobs(STATE, [job_id])
        return job is not None


def tag_of(task_id: str) -> str:
    """Return the tag of a task's further jobs."""
    return task_id[-_TAG_MAX:]
