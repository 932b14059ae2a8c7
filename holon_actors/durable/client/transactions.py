"""Makes submits, events and sends a part of the application's transaction. See `staged_calls`."""

from __future__ import annotations

import os
import time
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, NamedTuple

from holon_actors.durable.client.job_store import JobStore
from holon_actors.durable.client.new_jobs import NewJob
from holon_actors.durable.client.submit_options import SubmitOptions
from holon_actors.durable.rows import StagedCall, StagedSubmit, pack, staged_rows, topics
from holon_actors.errors import ConfigError
from holon_actors.storage.app_connections import adapt
from holon_actors.storage.notifications import can_notify
from holon_actors.storage.shared_table import SharedTable, is_shared
from holon_actors.storage.store import ABSENT, Store, Write

__all__ = ["AfterCommit", "BlockingCall", "Transactions", "staged_submit"]


class AfterCommit(NamedTuple):
    """A `connection=` of the blocking API, for a transaction in another database than the store's.
    The call is checked and encoded at once, and stored by the callback that `register` gets.
    """

    register: Callable[[Callable[[], None]], object]


class BlockingCall(NamedTuple):
    """The `connection=` of a call that runs in the caller's thread, and so must not wait. `run`
    returns the result of a coroutine that needs an event loop.
    """

    connection: Any
    run: Callable[[Coroutine[Any, Any, Any]], Any]


def staged_submit(job: NewJob, options: SubmitOptions) -> StagedSubmit:
    """Return the call that submits a job."""
    return StagedSubmit(
        job.head.packed(),
        job.given.packed(),
        options.timeout_s,
        options.delay_s,
        options.start_at,
        options.if_queued,
    )


class Transactions:
    """Stages the calls of one client. Any thread may use it."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._announced: SharedTable | None = None
        self._throttle = topics.Throttle()

    async def stage(
        self, method: str, given: Any, calls: Sequence[StagedCall], jobs: Callable[[], JobStore]
    ) -> None:
        """Add calls to the transaction of a connection. `jobs` returns those of the running event
        loop. Raises `ConfigError`, and the errors of the connection's library.
        """
        where = f"{method}(connection)"
        store = self._store
        given, run = given if isinstance(given, BlockingCall) else (given, None)
        if isinstance(given, AfterCommit) and run is not None:
            given.register(lambda: run(_store(jobs, calls)))
            return
        if not is_shared(store):
            raise ConfigError(
                f"{where}: only a store in PostgreSQL can join a transaction, and this one is"
                f" {store.name}: make the call after the commit, without connection="
            )
        connection = await adapt(where, given, is_async=run is None)
        table = store.known_table
        if table is None or table != self._announced:
            table = await self._announce(jobs) if run is None else run(self._announce(jobs))
        await table.check(where, connection)
        await table.append(connection, staged_rows.rows_of(calls, os.urandom(12)))
        connection.after_commit(self._wake_engines)

    def _wake_engines(self) -> None:
        signals = self._throttle.signals_for(topics.JOBS, time.monotonic())
        if signals and can_notify(self._store):
            self._store.notify(signals)

    async def _announce(self, jobs: Callable[[], JobStore]) -> SharedTable:
        """Create the store if necessary, and note in it that it gets staged calls."""
        connection = jobs().connection
        async with connection.time_limit():
            table = await connection.shared_table()
            version = connection.new_row_version()
            await connection.write(Write(staged_rows.IN_USE, ABSENT, version, pack()))
        self._announced = table
        return table


async def _store(jobs: Callable[[], JobStore], calls: Sequence[StagedCall]) -> None:
    await jobs().staged.store(calls)
