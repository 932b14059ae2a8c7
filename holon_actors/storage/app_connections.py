"""Gives the application's own connections to PostgreSQL one interface, whatever their library.

Holon uses such a connection to write within the application's transaction: for a call with
`connection=`, and for a step with `transaction=`. `adapt` wraps it in an `AppConnection`.

No library is imported here: if the application has an object of one, it has imported it. The
coroutines of a sync connection never wait, so one piece of code serves both kinds.

A *step* is a call of a flow within a durable job. The application's code could commit or roll back
a step's transaction, so `start_step` marks the transaction with the setting `holon.step`, by which
Holon can tell afterwards. The mark is a *stamp*, a random number.
"""

import re
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import partial
from traceback import walk_tb
from typing import Any, TypeVar

from holon_actors.errors import ConfigError

T = TypeVar("T")

Address = tuple[str, int, str]  # the host, the port and the database, as the client names them

_SYNC = (
    "a connection of psycopg, psycopg2 or Django, or a Connection, Session or scoped_session of"
    " SQLAlchemy"
)
_ASYNC = (
    "an AsyncConnection of psycopg, a connection of asyncpg, or an AsyncConnection or AsyncSession"
    " of SQLAlchemy"
)
_IDLE = 0  # libpq's status of a connection outside of a transaction
# The key in the `info` of a SQLAlchemy session for the callbacks of its next commit.
_CALLBACKS = "holon_after_commit"
# The key in that `info` for the transaction of a step, which the session must not commit yet.
_STEP = "holon_step"
_NO_ROWS = ("SET ", "ROLLBACK ")  # statements that start like this return no rows
_RULE = "a function with transaction= must not commit or roll back: use flush() or begin_nested()"
# The server's codes for a serialization failure, a deadlock, a connection error, a server that
# shuts down or starts, and a read-only transaction.
_TRANSIENT_STATES = re.compile("40001|40P01|08...|57P0[1235]|25006")
# The drivers have no error codes for a lost connection, so it is recognized by the text.
_LOST = re.compile(
    "connection.*(closed|lost|refused|reset|time|released)|closed the conn|terminating conn"
    "|SSL SYSCALL|the database system is|server running|session is read-only|hot standby mode"
    "|None of the hosts match",
    re.IGNORECASE,
)
# How psycopg, psycopg2, asyncpg and SQLAlchemy reject a setting within a transaction.
_TOO_LATE = re.compile(
    r"can't change '\w+' now|set_session cannot be used inside|different isolation level"
    "|isolation_level may not be altered"
)
_PARAMETER_OR_NAME = re.compile(r'\$\d+|"[^"]*"')


class AppConnection(ABC):
    """A connection that Holon neither commits nor closes."""

    is_async = False
    # Whether this is the first connection to its address. Holon has then run a query on it to check
    # its database, which it will not do on later connections.
    is_first_at_address = False

    def __init__(self, wrapped: Any) -> None:
        self._wrapped = wrapped  # the application's object
        # The connection of psycopg, psycopg2 or asyncpg behind it.
        self._driver_connection = wrapped

    async def open(self) -> str:
        """Connect, if the library does that on demand. Returns the kind of the database."""
        return "postgresql"

    @abstractmethod
    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        """Run a statement that has `$1`, `$2` and so on, each once and in that order. Returns the
        first value of each row.
        """

    async def start_step(self, stamp: int) -> None:
        """Start the transaction, if the library would wait for the first statement, and mark it."""
        # These statements take no snapshot, so the step can still run SET TRANSACTION. Within the
        # transaction the setting reads 'on'. After a commit it reads the stamp, and after a
        # rollback it has its earlier value.
        await self.execute(f"SET holon.step = '{stamp}'")
        await self.execute("SET LOCAL holon.step = 'on'")

    async def has_committed_step(self, stamp: int) -> bool:
        """Discard a failed transaction, and return whether that of `start_step` was committed."""
        # There may be no transaction to discard.
        with suppress(Exception):
            await self.execute("ROLLBACK AND CHAIN")
        with suppress(Exception):  # the connection may be lost
            return await self.execute("SHOW holon.step") == [str(stamp)]
        return False

    async def finish_step(self) -> bool:
        """Return whether the connection is still in the transaction of `start_step`."""
        return await self.execute("SELECT current_setting('holon.step', true)") == ["on"]

    @property
    def address(self) -> Address | None:
        """The address of the connection's database, if that is known."""
        return address_of(self._driver_connection)

    @property
    def is_in_transaction(self) -> bool:
        """False if the connection commits each statement."""
        driver = self._driver_connection
        return not driver.autocommit or driver.info.transaction_status != _IDLE

    def after_commit(self, callback: Callable[[], None]) -> None:
        """Call back after the commit, if the library reports it."""
        if not self.is_in_transaction:
            callback()


class _Psycopg(AppConnection):
    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        psycopg = sys.modules["psycopg"]
        with psycopg.Cursor(self._wrapped, row_factory=psycopg.rows.tuple_row) as cursor:
            cursor.execute(_in_percent_style(statement), parameters, prepare=False)
            return _first_values(statement, cursor)


class _AsyncPsycopg(AppConnection):
    is_async = True

    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        psycopg = sys.modules["psycopg"]
        async with psycopg.AsyncCursor(self._wrapped, row_factory=psycopg.rows.tuple_row) as cursor:
            await cursor.execute(_in_percent_style(statement), parameters, prepare=False)
            rows = [] if statement.startswith(_NO_ROWS) else await cursor.fetchall()
            return [row[0] for row in rows]


class _Psycopg2(AppConnection):
    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        with self._wrapped.cursor(
            cursor_factory=sys.modules["psycopg2.extensions"].cursor
        ) as cursor:
            cursor.execute(_in_percent_style(statement), parameters)
            return _first_values(statement, cursor)


class _Asyncpg(AppConnection):
    is_async = True

    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        # Such a statement may have a random stamp in its text, and would fill the cache of prepared
        # statements.
        if statement.startswith(_NO_ROWS):
            await self._wrapped.execute(statement)
            return []
        return [row[0] for row in await self._wrapped.fetch(statement, *parameters)]

    @property
    def is_in_transaction(self) -> bool:
        return bool(self._wrapped.is_in_transaction())


class _Django(AppConnection):
    async def open(self) -> str:
        # Django's proxy for a cache has the same class, but no `vendor`.
        vendor: str = getattr(self._wrapped, "vendor", "no database")
        if vendor == "postgresql":
            self._wrapped.ensure_connection()
            self._driver_connection = self._wrapped.connection
        return vendor

    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        with self._wrapped.cursor() as cursor:
            cursor.execute(_in_percent_style(statement), parameters)
            return _first_values(statement, cursor)

    @property
    def is_in_transaction(self) -> bool:
        return not self._wrapped.get_autocommit()

    def after_commit(self, callback: Callable[[], None]) -> None:
        if self._wrapped.in_atomic_block:
            self._wrapped.on_commit(callback)
        else:
            super().after_commit(callback)


class _SqlAlchemy(AppConnection):
    """A `Connection` or a session."""

    async def open(self) -> str:
        # A scoped session is called to get the real one.
        if hasattr(self._wrapped, "session_factory"):
            self._wrapped = self._wrapped()
        return await self._run(self._open)

    async def _run(self, function: Callable[[Any], T]) -> T:
        """Call a function with the sync form of the wrapped connection or session."""
        return function(self._wrapped)

    def _open(self, wrapped: Any) -> str:
        self._session = None if hasattr(wrapped, "dialect") else wrapped
        try:
            self._connection = wrapped if self._session is None else wrapped.connection()
        except sys.modules["sqlalchemy.exc"].UnboundExecutionError:
            return "no single database: pass session.connection(bind_arguments=...)"
        self._driver_connection = self._connection.connection.driver_connection
        return str(self._connection.dialect.name)

    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        connection = self._connection
        if connection.dialect.paramstyle != "numeric_dollar":
            statement = _in_percent_style(statement)
        options = {"stream_results": False, "yield_per": None, "no_parameters": False}
        run = partial(connection.exec_driver_sql, statement, [parameters], options)
        return await self._run(lambda _: _first_values(statement, run()))

    async def start_step(self, stamp: int) -> None:
        await super().start_step(stamp)
        session = self._session
        if session is not None and session.bind is not self._connection:
            if _STEP not in session.info:
                sys.modules["sqlalchemy.event"].listen(session, "before_commit", _reject_commit)
            session.info[_STEP] = session.get_transaction()

    async def finish_step(self) -> bool:
        if self._session is not None:
            await self._run(lambda session: session.flush())
            if _STEP in self._session.info:
                self._session.info[_STEP] = None
        try:
            return await super().finish_step()
        except sys.modules["sqlalchemy.exc"].InvalidRequestError as error:
            raise ConfigError(_RULE) from error

    @property
    def is_in_transaction(self) -> bool:
        return not self._connection.connection.dbapi_connection.autocommit

    def after_commit(self, callback: Callable[[], None]) -> None:
        session = self._session
        if session is None or not self.is_in_transaction:
            super().after_commit(callback)
            return
        if _CALLBACKS not in session.info:
            sys.modules["sqlalchemy.event"].listen(session, "after_commit", _session_has_committed)
        session.info.setdefault(_CALLBACKS, set()).add(callback)


class _AsyncSqlAlchemy(_SqlAlchemy):
    is_async = True

    async def _run(self, function: Callable[[Any], T]) -> T:
        result: T = await self._wrapped.run_sync(function)
        return result


def _first_values(statement: str, cursor: Any) -> list[Any]:
    return [] if statement.startswith(_NO_ROWS) else [row[0] for row in cursor.fetchall()]


def _reject_commit(session: Any) -> None:
    """Keep a session from committing the transaction of a step. Savepoints are allowed."""
    if session.info.get(_STEP) is session.get_transaction() and not session.in_nested_transaction():
        raise ConfigError(_RULE)


def _session_has_committed(session: Any) -> None:
    callbacks = session.info.get(_CALLBACKS)
    while callbacks and not session.in_nested_transaction():
        callbacks.pop()()


# The module and the name of each supported class, and its wrapper.
_KINDS: list[tuple[str, str, type[AppConnection]]] = [
    ("psycopg", "Connection", _Psycopg),
    ("psycopg", "AsyncConnection", _AsyncPsycopg),
    ("psycopg2.extensions", "connection", _Psycopg2),
    ("asyncpg", "Connection", _Asyncpg),
    ("django.db.backends.base.base", "BaseDatabaseWrapper", _Django),
    ("django.utils.connection", "ConnectionProxy", _Django),
    ("sqlalchemy.engine", "Connection", _SqlAlchemy),
    ("sqlalchemy.orm", "Session", _SqlAlchemy),
    ("sqlalchemy.orm", "scoped_session", _SqlAlchemy),
    ("sqlalchemy.ext.asyncio", "AsyncConnection", _AsyncSqlAlchemy),
    ("sqlalchemy.ext.asyncio", "AsyncSession", _AsyncSqlAlchemy),
    ("sqlalchemy.ext.asyncio", "async_scoped_session", _AsyncSqlAlchemy),
]


async def adapt(where: str, wrapped: object, *, is_async: bool | None) -> AppConnection:
    """Wrap the application's connection. `is_async` says whether it must be async or sync, and None
    allows both. Raises `ConfigError`, whose message starts with `where`.
    """
    for module, name, kind in _KINDS:
        is_allowed = is_async in (None, kind.is_async)
        if is_allowed and isinstance(wrapped, getattr(sys.modules.get(module), name, ())):
            connection = kind(wrapped)
            database = await connection.open()
            if database != "postgresql":
                raise ConfigError(
                    f"{where}: expected a connection to the store's PostgreSQL database, but it is"
                    f" one to {database}"
                )
            return connection
    expected = {None: f"{_ASYNC}, or {_SYNC}", True: _ASYNC, False: _SYNC}[is_async]
    # Only the class is named, because the object's repr may have a password.
    class_name = f"{type(wrapped).__module__}.{type(wrapped).__qualname__}"
    raise ConfigError(f"{where}: expected {expected}; got a {class_name.removeprefix('builtins.')}")


def address_of(driver_connection: Any) -> Address | None:
    """Return where a connection of psycopg, psycopg2 or asyncpg leads."""
    try:
        info = getattr(driver_connection, "info", None)
        if info is not None:
            return info.host, info.port, info.dbname
        # asyncpg has no public names for these. If the private ones are missing, the address is
        # unknown, and `SharedTable.check` asks the server for its database each time.
        place = driver_connection._addr
        host, port = place.split("/.s.PGSQL.") if isinstance(place, str) else place
        return host, int(port), driver_connection._params.database
    except AttributeError, ValueError:
        return None


def sqlstate(error: BaseException) -> str:
    """Return the server's code for an error or for its cause, or an empty string."""
    codes = (
        getattr(cause, name, "") for cause in _causes(error) for name in ("sqlstate", "pgcode")
    )
    return str(next(filter(None, codes), ""))


def is_transient(error: BaseException) -> bool:
    """Return whether an error comes from a conflict, a lost connection or a read-only server."""
    code = sqlstate(error)
    if code:
        return bool(_TRANSIENT_STATES.match(code))
    return any(map(_is_lost_connection, _causes(error)))


def is_setting_too_late(error: BaseException) -> bool:
    """Return whether a driver has rejected a setting, such as the isolation level, because a
    transaction is open.
    """
    is_of_driver = type(error).__module__.startswith(("psycopg", "asyncpg", "sqlalchemy"))
    return is_of_driver and bool(_TOO_LATE.search(str(error)))


def _is_lost_connection(error: BaseException) -> bool:
    # asyncpg passes on the errors of its socket as they are.
    if type(error) is OSError or isinstance(error, ConnectionError):
        frames = walk_tb(error.__traceback__)
        return any(frame.f_globals.get("__package__") == "asyncpg" for frame, _ in frames)
    is_of_driver = type(error).__module__.startswith(("psycopg", "asyncpg"))
    return is_of_driver and bool(_LOST.search(str(error)))


def _causes(error: BaseException) -> list[BaseException]:
    chain = [error]
    while (cause := chain[-1].__cause__) is not None and cause not in chain:
        chain.append(cause)
    return chain


def run_now[T](work: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that never waits, without an event loop."""
    try:
        work.send(None)
    except StopIteration as finished:
        result: T = finished.value
        return result
    work.close()
    raise AssertionError("the coroutine has waited")


def _in_percent_style(statement: str) -> str:
    """Return a statement with `%s` in place of `$1`, `$2` and so on."""

    def convert(match: re.Match[str]) -> str:
        text = match.group()
        return "%s" if text.startswith("$") else text.replace("%", "%%")

    return _PARAMETER_OR_NAME.sub(convert, statement)
