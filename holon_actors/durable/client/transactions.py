"""Makes submits, events and sends a part of the application's transaction.

The call is *staged*: written as rows into the store's table, through the application's own
connection to PostgreSQL. So the rows appear if and when that transaction commits. `staged_calls.py`
then turns them into jobs, events and messages.

A staged call uses no other connection, unless the store has yet to be created or located. A
client's first call can locate the store through the application's connection only if that has the
store's address and role. A restored copy counts as another database. After the commit, any client
that may write to the store finds the job, even while no engine runs.
"""

import os
import time
from collections.abc import Callable, Coroutine, Sequence
from typing import Any, NamedTuple

from holon_actors.durable.client.job_store import JobStore
from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import StagedCall, StagedSubmit, staged_rows, topics
from holon_actors.persistence.submits.new_jobs import NewJob, SubmitOptions
from holon_actors.storage.app_connections import adapt
from holon_actors.storage.notifications import can_notify
from holon_actors.storage.shared_table import SharedTable, is_shared
from holon_actors.storage.store import Store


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
        # The table that a connection of the application has found. The key is the store's
        # `known_table` at that time, so the entry lapses when the store learns of another table.
        self._tables: dict[SharedTable | None, SharedTable] = {}
        self._throttle = topics.Throttle()

    async def stage(
        self, method: str, argument: Any, calls: Sequence[StagedCall], jobs: Callable[[], JobStore]
    ) -> None:
        """Add calls to the transaction of the `connection=` in `argument`. `jobs` returns the
        `JobStore` of the running event loop. Raises `ConfigError`, and the errors of the
        connection's library.
        """
        where = f"{method}(connection)"
        store = self._store
        run = None
        if isinstance(argument, BlockingCall):
            argument, run = argument
        if isinstance(argument, AfterCommit) and run is not None:
            argument.register(lambda: run(_store(jobs, calls)))
            return
        if not is_shared(store):
            raise ConfigError(
                f"{where}: only a store in PostgreSQL can join a transaction, and this one is"
                f" {store.name}: make the call after the commit, without connection="
            )
        connection = await adapt(where, argument, is_async=run is None)
        rows = staged_rows.rows_of(calls, os.urandom(12))
        known_table = store.known_table
        table = self._tables.get(known_table, known_table)
        if table:
            try:
                await table.append(where, connection, rows)
            except ConfigError:
                # The server may have restarted or moved since the table was found.
                table = None
        if table is None:
            # The application's connection is asked first, because the store's own may wait in a
            # pool until this transaction ends.
            table = await store.table_through(connection)
            if table:
                self._tables = {known_table: table}
            else:
                table = await _ask_store(jobs) if run is None else run(_ask_store(jobs))
            await table.append(where, connection, rows)
        connection.after_commit(self._wake_engines)

    def _wake_engines(self) -> None:
        signals = self._throttle.signals_for(topics.JOBS, time.monotonic())
        if signals and can_notify(self._store):
            self._store.notify(signals)


async def _ask_store(jobs: Callable[[], JobStore]) -> SharedTable:
    """Return the store's table, as found through the store's own connection."""
    connection = jobs().connection
    async with connection.time_limit():
        # The read creates the store, or finds that its server has changed.
        await connection.read([])
        return await connection.shared_table()


async def _store(jobs: Callable[[], JobStore], calls: Sequence[StagedCall]) -> None:
    await jobs().staged.store(calls)
