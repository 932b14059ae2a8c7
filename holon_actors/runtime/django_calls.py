"""Makes Django's database connections safe to use in flows.

Django closes broken and old connections at the start and the end of each request. A flow is not a
request, so this module does the same around each call. It also sets Django up in worker processes.
Django is imported only once the application has set it up.
"""

# ruff: noqa: PLC0415

import asyncio
import logging
import os
import threading
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from typing import Any

from holon_actors.util.libraries import has_django
from holon_actors.util.loops.asyncio_private import quiet_shield, running_loop

_CONCURRENCY = 16  # each call may hold a connection, and PostgreSQL allows 100 by default
_POOL_SIZE = 4  # the default of psycopg

_log = logging.getLogger("holon_actors.resources")


class _Thread(threading.local):
    is_in_request = False


# Like Django's connections, this state belongs to a thread and not to an engine.
_thread = _Thread()


@contextmanager
def as_request() -> Iterator[None]:
    """Close this thread's connections before and after the block, if they are broken or too old.

    A nested block closes only connections that have had an error, so that a retry gets a new one.
    The stages of a composition in one thread therefore share their connections, and one stage can
    read the cursor of another.
    """
    if running_loop() is not None:
        # On an event loop, Django allows neither queries nor closing a connection.
        yield
    elif _thread.is_in_request:
        _close_old_connections(only_after_errors=True)
        yield
    else:
        _close_old_connections()
        _thread.is_in_request = True
        try:
            yield
        finally:
            _thread.is_in_request = False
            _close_old_connections()


def _close_old_connections(*, only_after_errors: bool = False) -> None:
    from django.db import connections

    for connection in connections.all(initialized_only=True):
        if connection.in_atomic_block:
            continue
        if only_after_errors and not connection.errors_occurred:
            continue
        if not connection.force_debug_cursor:  # else a test is counting the queries
            connection.queries_log.clear()
        with _logging_errors():
            connection.close_if_unusable_or_obsolete()


def _close_connections() -> None:
    from django.db import connections

    for connection in connections.all(initialized_only=True):
        with _logging_errors():
            connection.close()


@contextmanager
def _logging_errors() -> Iterator[None]:
    """Log an error instead of raising it, so that a failed close does not fail the call."""
    try:
        yield
    except Exception as error:  # noqa: BLE001
        _log.warning("a database connection of Django failed to close: %r", error)


@asynccontextmanager
async def with_own_thread() -> AsyncIterator[None]:
    """Give `sync_to_async` a thread for this block, and close that thread's connections after it.
    The thread starts when it is first needed.
    """
    from asgiref.sync import AsyncToSync, SyncToAsync, ThreadSensitiveContext

    # The context is set by hand. If a web request has submitted the flow, `async with` would keep
    # the context of that request, and the flow would share the request's thread.
    thread_context = ThreadSensitiveContext()
    token = SyncToAsync.thread_sensitive_context.set(thread_context)
    if getattr(AsyncToSync.executors, "current", None) is not None:
        AsyncToSync.executors.current = None
    is_interrupted = False
    try:
        yield
    except asyncio.CancelledError, GeneratorExit:
        is_interrupted = True  # the thread may be in a long query
        raise
    finally:
        with suppress(ValueError):  # the garbage collector closes a coroutine in any context
            SyncToAsync.thread_sensitive_context.reset(token)
        executor = SyncToAsync.context_to_thread_executor.pop(thread_context, None)
        if executor is not None:
            closed = executor.submit(_close_connections)
            executor.shutdown(wait=False)
            if not is_interrupted:
                await quiet_shield(asyncio.wrap_future(closed))


def databases_for_workers() -> dict[str, Any] | None:
    """Return the names of the databases by alias, or None if worker processes need no Django."""
    if not has_django() or not os.environ.get("DJANGO_SETTINGS_MODULE"):
        return None
    from django.db import connections

    return {alias: database["NAME"] for alias, database in connections.settings.items()}


def set_up_worker(databases: dict[str, Any]) -> None:
    """Set Django up with the engine's databases, which in a test are not those of the settings."""
    import django
    from django.conf import settings

    for alias in databases.keys() & settings.DATABASES.keys():
        settings.DATABASES[alias]["NAME"] = databases[alias]
    django.setup()


def default_concurrency() -> int:
    """Return how many calls can run at once without waiting for a pooled connection."""
    from django.conf import settings

    sizes = {"default": _CONCURRENCY}
    for alias, database in settings.DATABASES.items():
        pool = database.get("OPTIONS", {}).get("pool")
        if pool:
            # The setting is either True or the options of the pool.
            options = pool if isinstance(pool, dict) else {}
            sizes[alias] = options.get("max_size") or options.get("min_size") or _POOL_SIZE
    return min(sizes.values())
