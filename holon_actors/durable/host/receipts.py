"""Makes the SQL of a step with `transaction=` take effect exactly once.

Before an attempt, the engine puts an empty row, the *receipt*, with a new *stamp*, which is the
random version that each write gives a row. The attempt puts its result there, last in its own
transaction, and rolls back if the row has another stamp or is gone. So only the latest attempt can
commit, and the row shows whether one has.

An attempt whose process is frozen may hold the row's lock. The engine's writes name the row in
`Write.requires`, which makes them fail instead of waiting for that lock.
"""

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from itertools import count
from typing import Any, NamedTuple, NoReturn

from holon_actors.durable.client import fence_receipt
from holon_actors.durable.host.step_transaction import StepTransaction
from holon_actors.errors import ConfigError
from holon_actors.flows.calling.stopping import cancellations
from holon_actors.flows.errors import ResourceError
from holon_actors.flows.injection.transactions import GivenUp, StepCommit
from holon_actors.flows.running import current_step
from holon_actors.persistence.codec import values
from holon_actors.persistence.connection import POLL_S, StoreConnection
from holon_actors.persistence.rows import Head, JobRecord, keys
from holon_actors.runtime.errors import ExecutionCancelled
from holon_actors.storage.app_connections import (
    AppConnection,
    is_setting_too_late,
    is_transient,
    sqlstate,
)
from holon_actors.storage.shared_table import SharedTable, is_shared
from holon_actors.storage.store import ABSENT, Row, Write
from holon_actors.util.backoff import backoff_s
from holon_actors.util.user_errors import add_note

# The server ends a session that is idle for too long between its receipt and its commit. That time
# is the engine's lease, but within these bounds.
_IDLE_MIN_S = 5.0
_IDLE_MAX_S = 3_600.0
_ATTEMPTS_MAX = 50  # A step that keeps being rolled back fails after this many attempts.
_IDLE_TOO_LONG = "25P03"  # The SQLSTATE of a session that was frozen before its commit.
# Notes on an error, which also reach the engine from a worker process.
_HAS_COMMITTED = "the step is not repeated, as it has committed by itself despite transaction="
_READ_ONLY = "the connection is read-only: after a switchover, stop the old server"
_AFTER_CHECK = "Holon's check of a new address was a query: set the isolation level in the resource"
_IS_OPEN = "the transaction of a step is open before its function runs: set this in the resource"

_log = logging.getLogger("holon_actors.durable")


class RolledBack(Exception):
    """The attempt has had no effect on the database, and the next one may succeed."""


class Committed(NamedTuple):
    """The serialized result of the attempt that has committed."""

    data: bytes


class _OpenReceipt(NamedTuple):
    """The receipt as the step's code gets it. It implements `OpenReceipt`, and may be sent to a
    worker process.
    """

    table: SharedTable
    key: bytes
    stamp: int
    idle_s: float
    step: str

    async def check(self, where: str, connection: AppConnection) -> None:
        try:
            await self.table.check(where, connection)
        except ConfigError as error:
            if await connection.execute("SHOW transaction_read_only") == ["on"]:
                add_note(error, _READ_ONLY)
            raise
        await connection.start_step(self.stamp)
        if not connection.is_in_transaction:
            raise ConfigError(
                f"{where}: the connection would commit each statement: let the resource start a"
                " transaction"
            )

    async def write(self, connection: AppConnection, result: Any) -> None:
        if not await connection.finish_step():
            _log.warning(
                "step %r has transaction=, and must not commit or roll back: what it commits"
                " itself can take effect more than once",
                self.step,
            )
        data = values.dump(result)
        if not await self.table.replace(connection, self.key, self.stamp, data, self.idle_s):
            raise ExecutionCancelled("a step that another attempt has replaced")

    async def explain(self, connection: AppConnection, error: Exception) -> None:
        # SQLSTATE 25001: the statement is not allowed in a transaction that is already active.
        if sqlstate(error) == "25001" and connection.is_first_at_address:
            add_note(error, _AFTER_CHECK)
        elif is_setting_too_late(error):
            add_note(error, _IS_OPEN)
        elif is_transient(error) and await connection.has_committed_step(self.stamp):
            add_note(error, _HAS_COMMITTED)


class Receipts:
    """The receipts of one engine's steps."""

    def __init__(self, connection: StoreConnection, engine_id: str, lease_s: float) -> None:
        self._connection = connection
        self._owned = keys.owned(engine_id)
        self._idle_s = min(max(lease_s, _IDLE_MIN_S), _IDLE_MAX_S)
        self._reported: set[str] = set()  # The steps that `_report_other_store` has warned of.

    async def run(
        self,
        head: Head,
        record: JobRecord,
        transaction: StepTransaction,
        attempt: Callable[[], Awaitable[Any]],
        is_held_back: Callable[[], bool],
    ) -> Any:
        """Make an attempt, unless one has committed. Returns `Committed`, or on a store that has
        no receipts the result itself. Raises `RolledBack`. An attempt that `is_held_back` raises
        without running.
        """
        if not is_shared(self._connection.store):
            self._report_other_store(record.name)
            _give_to_step(StepCommit(None, transaction.gate.enter))
            try:
                return await attempt()
            except GivenUp as error:
                raise _rolled_back(head, record) from error

        table = await self._table()
        row = await self._reset(head, record, lambda _: is_held_back())
        if row.value:
            return Committed(row.value)
        return await self._run_with_receipt(head, record, transaction, attempt, table, row)

    async def _run_with_receipt(
        self,
        head: Head,
        record: JobRecord,
        transaction: StepTransaction,
        attempt: Callable[[], Awaitable[Any]],
        table: SharedTable,
        row: Row,
    ) -> Committed:
        """Make the attempt whose receipt is `row`. That row then shows whether it has committed."""
        receipt = _OpenReceipt(table, row.key, row.stamp, self._idle_s, record.name)
        _give_to_step(StepCommit(receipt, transaction.gate.enter))

        async def committed_result() -> bytes:
            if transaction.is_fenced:
                return b""
            return (await self._reset(head, record, lambda stamp: stamp != row.stamp)).value

        try:
            async with transaction.running(row):
                await attempt()
        except asyncio.CancelledError:
            # The job has cancelled the attempt or killed its process, perhaps during the commit.
            if transaction.is_given_up and not cancellations():
                data = await fence_receipt(self._connection, row.key, row.stamp)
                if data:
                    return Committed(data)
            raise
        except Exception as error:
            # The attempt may have committed, and have lost only the response.
            data = await committed_result()
            if data:
                if not isinstance(error, ExecutionCancelled):
                    _log.exception("job %r: error after step %r committed", head.id, record.name)
                return Committed(data)
            is_fenced_out = transaction.is_given_up and isinstance(error, ExecutionCancelled)
            if is_fenced_out or isinstance(error, GivenUp):
                raise _rolled_back(head, record) from error
            await self._raise_for(error, head, record, table)

        data = await committed_result()
        if data:
            return Committed(data)
        raise ConfigError(
            f"step {record.name!r} has returned, but its transaction was not committed: the"
            " resource of transaction= has to commit when it closes"
        )

    async def _table(self) -> SharedTable:
        try:
            return await self._connection.foreground.shared_table()
        # The error should fail the step only if the rest of the store works. So this waits until a
        # read succeeds, and then tries once more.
        except ConfigError:
            await self._connection.read([])
            return await self._connection.foreground.shared_table()

    async def _raise_for(
        self, error: Exception, head: Head, record: JobRecord, table: SharedTable
    ) -> NoReturn:
        """Raise `RolledBack` if another attempt may succeed, and otherwise the step's error."""
        cause = error.__cause__ if isinstance(error, ResourceError) else None
        is_late = cause is not None and sqlstate(cause) == _IDLE_TOO_LONG
        notes = getattr(error, "__notes__", ())
        is_after_check = _AFTER_CHECK in notes
        # After a restart, the server looks like a copy of the store's database.
        if isinstance(error, ConfigError):
            current = await self._connection.shared_table()
            is_after_check = current.database != table.database or _READ_ONLY in notes
        may_repeat = record.attempts < _ATTEMPTS_MAX and not record.at_most_once
        may_succeed = is_late or is_after_check or is_transient(error)
        if may_repeat and may_succeed and _HAS_COMMITTED not in notes:
            # SQLSTATE class 40 is a rollback by the server, as after a deadlock.
            level = logging.INFO if sqlstate(error).startswith("40") else logging.WARNING
            _log.log(level, "job %r: step %r is repeated: %s", head.id, record.name, error)
            record.may_have_run = False
            delay_s = backoff_s(record.attempts, 0.05, 0.5)
            await asyncio.sleep(self._connection.rng.uniform(0, delay_s))
            raise RolledBack from error
        # A deferred constraint has failed at the commit. That is the step's error, not the
        # resource's.
        if cause is not None and sqlstate(cause).startswith("23"):
            raise cause from cause.__cause__
        raise error

    async def close_interrupted(
        self, head: Head, records: Sequence[JobRecord]
    ) -> dict[JobRecord, bytes]:
        """Keep the attempts of a job's earlier owner from committing later, such as after the job's
        cleanup has run. Returns the results of the interrupted steps that have committed.
        """
        results: dict[JobRecord, bytes] = {}
        if not is_shared(self._connection.store):
            return results
        for record in records:
            if not record.has_receipt or not record.may_have_run or record.has_result:
                continue
            row = await self._reset(head, record, lambda _: False)
            if row.value:
                record.may_have_run = False
                if record.status != "cancelled":
                    results[record] = row.value
        return results

    async def _reset(self, head: Head, record: JobRecord, is_kept: Callable[[int], bool]) -> Row:
        """Return the row of a receipt. If it has no result, it first gets a new stamp, so that no
        earlier attempt can commit, unless `is_kept` returns True for its stamp.

        Raises `ExecutionCancelled` if the engine has lost the job.
        """
        connection = self._connection
        key = keys.receipt(head.id, head.nonce, record.key)
        ownership = self._owned + keys.text(head.id)
        for failed in count(1):
            row, owned = await connection.get([key, ownership])
            row = row or Row(key, ABSENT, b"")
            if row.value or is_kept(row.stamp):
                return row
            if owned is None:
                break
            required = (ownership,) if row.stamp == ABSENT else (key, ownership)
            write = Write(key, row.stamp, connection.new_row_version(), b"", requires=required)
            if await connection.write(write):
                return Row(key, write.stamp, b"")
            await asyncio.sleep(backoff_s(failed, 0.005, POLL_S, "exponential"))
        raise ExecutionCancelled(record.name)

    def _report_other_store(self, name: str) -> None:
        # The engine of a test keeps the results of such steps by itself.
        if self._connection.has_other_engines and name not in self._reported:
            self._reported.add(name)
            _log.warning(
                "flow %r has transaction=, but runs at least once, as the store is not in"
                " PostgreSQL",
                name,
            )


def _rolled_back(head: Head, record: JobRecord) -> RolledBack:
    """Log that an attempt has returned after it was given up, and return the error for that."""
    _log.warning("job %r: step %r has returned too late, and is rolled back", head.id, record.name)
    return RolledBack()


def _give_to_step(commit: StepCommit) -> None:
    """Put `commit` into `current_step`, where the step's transaction finds it."""
    step = current_step.get()
    assert step is not None
    current_step.set(step._replace(commit=commit))
