"""The store of one Celery application: its jobs, and the values beside them.

A message becomes a job with the id of its task. Celery may publish an id again, and such a message
gets a *further job*, with the id `ID~RANDOM` and the tag `ID`.

Celery also keeps states of tasks that have no job, such as the rest of a failed chain. So states,
revocations, groups and chords are expiring values, whose names start with the prefixes below.
"""

from __future__ import annotations

import os
import time
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from functools import cache
from importlib import import_module
from typing import TYPE_CHECKING, Any, TypeVar

from holon_actors import blocking
from holon_actors.durable import StoreUnavailable
from holon_actors.durable.client import ExpiringValues, JobStore, Peers, ResultWatch
from holon_actors.errors import ConfigError
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import StoreFailure
from holon_actors.util.libraries import django_app

if TYPE_CHECKING:
    from holon_actors.integrations.celery.broadcasts import Outbox

STATE = "celery state "
REVOKED = "celery revoked "
GROUP = "celery group "
CHORD = "celery chord "

# The two values of a revocation.
DISCARDED = "discarded"
TERMINATED = "terminated"

_DJANGO_APP = "holon_actors.integrations.django"
_TAG_MAX = 128
_CHECK_S = 8.0  # A store that neither responds nor refuses counts as unavailable after this time.

T = TypeVar("T")


def _reject_key_prefix(app: Any) -> None:
    """Raise `ConfigError` for the setting by which applications share one Redis server."""
    for setting in ("broker_transport_options", "result_backend_transport_options"):
        if (app.conf[setting] or {}).get("global_keyprefix"):
            raise ConfigError(
                f"{setting} has global_keyprefix, which a store does not have, so applications"
                " would run each other's tasks: give each its own store, and remove that setting"
            )


class TaskStore:
    """Finds the store at each use, because Django is set up after `use_holon` is called."""

    def __init__(
        self, address: str | os.PathLike[str] | None, *, is_transactional: bool = True
    ) -> None:
        self.address = None if address is None else os.fspath(address)
        self.workers = 0  # The number of workers to which this process belongs.
        self.outboxes: dict[int, Outbox] = {}  # By the id of a worker's main process.
        self.unheard_until = 0.0  # Until this time, nobody is assumed to listen to events.
        self._is_transactional = is_transactional
        self._has_checked_settings = False  # They are final only once the store is used.
        self._client_of = cache(_client_of)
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
        if not store._has_checked_settings:
            _reject_key_prefix(app)
            store._has_checked_settings = True
        return store

    def use_in_worker(self, address: str) -> str | None:
        """Switch to a worker's store. Returns the name of the store that this replaces, if any."""
        self.workers += 1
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
        if self.address is not None:
            return False
        if django_app() is None and not os.environ.get("HOLON_STORE"):
            _import_django_app_if_installed()
        return django_app() is not None

    @property
    def jobs(self) -> blocking.DurableEngine:
        """The client of the store. Raises `ConfigError` if there is no store."""
        if self.follows_django:
            client: blocking.DurableEngine = django_app()._direct_jobs
            return client
        address = self.address or os.environ.get("HOLON_STORE")
        if not address:
            raise ConfigError(
                "use_holon(app) has no store: pass store=, set HOLON_STORE, or add"
                ' "holon_actors.integrations.django" to INSTALLED_APPS'
            )
        return self._client_of(address)

    @property
    def publisher(self) -> blocking.DurableEngine:
        """The client that submits tasks. It may join the open transaction of Django."""
        if self._is_transactional and self.follows_django:
            client: blocking.DurableEngine = django_app().jobs
            return client
        return self.jobs

    def call(
        self, operation: Callable[[JobStore], Awaitable[T]], timeout_s: float | None = None
    ) -> T:
        """Run an operation on the store's event loop. Raises `StoreUnavailable`."""
        client = self.jobs
        engine = client._engine

        async def run() -> T:
            async with engine._jobs.connection.time_limit(seconds=timeout_s):
                return await operation(engine._jobs)

        return client._read(run)

    def check(self) -> None:
        """Raise `StoreUnavailable` promptly, unless the store responds."""

        async def read(jobs: JobStore) -> None:
            store = jobs.connection.store
            with suppress(StoreFailure):  # An idle connection may have been cut.
                await store.read([])
                return
            try:
                await store.read([])
            except StoreFailure as error:
                raise StoreUnavailable(store.name, str(error), None) from error

        self.call(read, _CHECK_S)

    def peers(self) -> Peers:
        """Return the workers of both kinds, and the other engines, that are alive."""
        return self.despite_outages(lambda: self.call(JobStore.peers))

    def watch_results(self) -> ResultWatch:
        """Return what wakes a caller who waits for a result."""
        return ResultWatch(self.jobs._engine._used_store, time.monotonic)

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
                if not self.workers:
                    raise

    def is_in_transaction(self) -> bool:
        """Return whether a submit would take effect only with a commit of Django."""
        if not (self._is_transactional and self.follows_django):
            return False
        from django.db import connections  # noqa: PLC0415  # Django is optional.

        databases = connections.all(initialized_only=True)
        return any(database.connection and not database.autocommit for database in databases)

    def has_job(self, job_id: str) -> bool:
        """Return whether a job with this id exists."""
        ((_, job),) = self.values.get_with_jobs(STATE, [job_id])
        return job is not None


def _import_django_app_if_installed() -> None:
    """Commands such as `celery inspect` and Flower have Django's settings, but never set it up."""
    if os.environ.get("DJANGO_SETTINGS_MODULE"):
        from django.conf import settings  # noqa: PLC0415  # Django is optional.

        if any(name.startswith(_DJANGO_APP) for name in settings.INSTALLED_APPS):
            import_module(_DJANGO_APP)


_shared_client_of = cache(blocking.DurableEngine)


def _client_of(address: str) -> blocking.DurableEngine:
    """Return a client. Applications share the connections to a server, which has only so many. They
    do not share those to a file, because a test may have replaced it.
    """
    is_server = address.startswith(("postgres://", "postgresql://", "postgresql+"))
    return _shared_client_of(address) if is_server else blocking.DurableEngine(address)


def no_redis_client(part: str) -> AttributeError:
    """Return the error for code that reaches for the Redis client of the broker or the backend."""
    return AttributeError(
        f"Holon's store is the {part} of this Celery application, so it has no Redis client: create"
        " your own client, and count a queue with channel.queue_declare(name, passive=True)"
    )


def tag_of(task_id: str) -> str:
    """Return the tag of a task's further jobs."""
    return task_id[-_TAG_MAX:]
