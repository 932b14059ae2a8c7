"""The application's own connections to PostgreSQL, whatever their library.

No library is imported here: an object of one means that the application has imported it. The
coroutines of a sync connection never wait, so one piece of code serves both kinds.
"""

from __future__ import annotations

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
_CALLBACKS = "holon_after_commit"  # in the `info` of a session
_STEP = "holon_step"  # there too: the transaction that the session must not commit yet
_NO_ROWS = ("SET ", "ROLLBACK ")
_RULE = "a function with transaction= must not commit or roll back: use flush() or begin_nested()"
_TRANSIENT_STATES = re.compile("40001|40P01|08...|57P0[1235]|25006")
_LOST = re.compile(  # the drivers have no codes for these
    "connection.*(closed|lost|refused|reset|time|released)|closed the conn|terminating conn"
    "|SSL SYSCALL|the database system is|server running|session is read-only|hot standby mode"
    "|None of the hosts match",
    re.IGNORECASE,
)
_TOO_LATE = re.compile(  # nor for these, of psycopg, psycopg2, asyncpg and SQLAlchemy
    r"can't change '\w+' now|set_session cannot be used inside|different isolation level"
    "|isolation_level may not be altered"
)
_PARAMETER_OR_NAME = re.compile(r'\$\d+|"[^"]*"')


class AppConnection(ABC):
    """A connection that Holon neither commits nor closes."""

    is_async = False
    is_first_at_address = False  # so it has run a query that later ones will not

    def __init__(self, given: Any) -> None:
        self._given = given
        self._driver_connection = given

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
        # These take no snapshot, so SET TRANSACTION can follow. Only a commit keeps the first.
        await self.execute(f"SET holon.step = '{stamp}'")
        await self.execute("SET LOCAL holon.step = 'on'")

    async def has_committed_step(self, stamp: int) -> bool:
        """Discard a failed transaction, and return whether that of `start_step` was committed."""
        with suppress(Exception):  # there may be none
            await self.execute("ROLLBACK AND CHAIN")
        with suppress(Exception):  # the connection may be lost
            return await self.execute("SHOW holon.step") == [str(stamp)]
        return False

    async def finish_step(self) -> bool:
        """Return whether it is still in the transaction of `start_step`."""
        return await self.execute("SELECT current_setting('holon.step', true)") == ["on"]

    @property
    def address(self) -> Address | None:
        """Where it is connected to, if that is known."""
        return address_of(self._driver_connection)

    @property
    def is_in_transaction(self) -> bool:
        """False if it commits each statement."""
        driver = self._driver_connection
        return not driver.autocommit or driver.info.transaction_status != _IDLE

    def after_commit(self, callback: Callable[[], None]) -> None:
        """Call back after the commit, if the library reports it."""
        if not self.is_in_transaction:
            callback()


class _Psycopg(AppConnection):
    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        psycopg = sys.modules["psycopg"]
        with psycopg.Cursor(self._given, row_factory=psycopg.rows.tuple_row) as cursor:
            cursor.execute(_in_percent_style(statement), parameters, prepare=False)
            return _first_values(statement, cursor)


class _AsyncPsycopg(AppConnection):
    is_async = True

    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        psycopg = sys.modules["psycopg"]
        async with psycopg.AsyncCursor(self._given, row_factory=psycopg.rows.tuple_row) as cursor:
            await cursor.execute(_in_percent_style(statement), parameters, prepare=False)
            rows = [] if statement.startswith(_NO_ROWS) else await cursor.fetchall()
            return [row[0] for row in rows]


class _Psycopg2(AppConnection):
    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        with self._given.cursor(cursor_factory=sys.modules["psycopg2.extensions"].cursor) as cursor:
            cursor.execute(_in_percent_style(statement), parameters)
            return _first_values(statement, cursor)


class _Asyncpg(AppConnection):
    is_async = True

    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        if statement.startswith(_NO_ROWS):  # a stamp would fill the cache of prepared statements
            await self._given.execute(statement)
            return []
        return [row[0] for row in await self._given.fetch(statement, *parameters)]

    @property
    def is_in_transaction(self) -> bool:
        return bool(self._given.is_in_transaction())


class _Django(AppConnection):
    async def open(self) -> str:
        vendor: str = getattr(self._given, "vendor", "no database")  # a cache has a proxy too
        if vendor == "postgresql":
            self._given.ensure_connection()
            self._driver_connection = self._given.connection
        return vendor

    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        with self._given.cursor() as cursor:
            cursor.execute(_in_percent_style(statement), parameters)
            return _first_values(statement, cursor)

    @property
    def is_in_transaction(self) -> bool:
        return not self._given.get_autocommit()

    def after_commit(self, callback: Callable[[], None]) -> None:
        if self._given.in_atomic_block:
            self._given.on_commit(callback)
        else:
            super().after_commit(callback)


class _SqlAlchemy(AppConnection):
    """A `Connection` or a session."""

    async def open(self) -> str:
        if hasattr(self._given, "session_factory"):  # a scoped one
            self._given = self._given()
        return await self._run(self._open)

    async def _run(self, function: Callable[[Any], T]) -> T:
        return function(self._given)

    def _open(self, given: Any) -> str:
        self._session = None if hasattr(given, "dialect") else given
        try:
            self._connection = given if self._session is None else given.connection()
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
        if (session := self._session) is not None and session.bind is not self._connection:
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
        result: T = await self._given.run_sync(function)
        return result


def _first_values(statement: str, cursor: Any) -> list[Any]:
    return [] if statement.startswith(_NO_ROWS) else [row[0] for row in cursor.fetchall()]


def _reject_commit(session: Any) -> None:
    if session.info.get(_STEP) is session.get_transaction() and not session.in_nested_transaction():
        raise ConfigError(_RULE)


def _session_has_committed(session: Any) -> None:
    callbacks = session.info.get(_CALLBACKS)
    while callbacks and not session.in_nested_transaction():
        callbacks.pop()()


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


async def adapt(where: str, given: object, *, is_async: bool | None) -> AppConnection:
    """Return a connection that is async, or sync, or with None either. Raises `ConfigError`, whose
    message starts with `where`.
    """
    for module, name, kind in _KINDS:
        is_allowed = is_async in (None, kind.is_async)
        if is_allowed and isinstance(given, getattr(sys.modules.get(module), name, ())):
            connection = kind(given)
            if (database := await connection.open()) != "postgresql":
                raise ConfigError(
                    f"{where}: expected a connection to the store's PostgreSQL database, but it is"
                    f" one to {database}"
                )
            return connection
    expected = {None: f"{_ASYNC}, or {_SYNC}", True: _ASYNC, False: _SYNC}[is_async]
    found = f"{type(given).__module__}.{type(given).__qualname__}"  # its repr may have a password
    raise ConfigError(f"{where}: expected {expected}; got a {found.removeprefix('builtins.')}")


def address_of(driver_connection: Any) -> Address | None:
    """Return where a connection of psycopg, psycopg2 or asyncpg leads."""
    try:
        if (info := getattr(driver_connection, "info", None)) is not None:
            return info.host, info.port, info.dbname
        # asyncpg has no public names for them. Without these, each call asks the server.
        place = driver_connection._addr
        host, port = place.split("/.s.PGSQL.") if isinstance(place, str) else place
        return host, int(port), driver_connection._params.database
    except (AttributeError, ValueError):
        return None


def sqlstate(error: BaseException) -> str:
    """Return the server's code for an error or for its cause, or an empty string."""
    codes = (getattr(each, name, "") for each in _causes(error) for name in ("sqlstate", "pgcode"))
    return str(next(filter(None, codes), ""))


def is_transient(error: BaseException) -> bool:
    """Return whether it comes from a conflict, a lost connection or a read-only server."""
    if code := sqlstate(error):
        return bool(_TRANSIENT_STATES.match(code))
    return any(map(_is_lost_connection, _causes(error)))


def is_setting_too_late(error: BaseException) -> bool:
    """Return whether a driver has rejected a setting, such as the isolation level, because a
    transaction is open.
    """
    is_of_driver = type(error).__module__.startswith(("psycopg", "asyncpg", "sqlalchemy"))
    return is_of_driver and bool(_TOO_LATE.search(str(error)))


def _is_lost_connection(error: BaseException) -> bool:
    if type(error) is OSError or isinstance(error, ConnectionError):  # asyncpg passes them on
        frames = walk_tb(error.__traceback__)
        return any(frame.f_globals.get("__package__") == "asyncpg" for frame, _ in frames)
    is_of_driver = type(error).__module__.startswith(("psycopg", "asyncpg"))
    return is_of_driver and bool(_LOST.search(str(error)))


def _causes(error: BaseException) -> list[BaseException]:
    found = [error]
    while (cause := found[-1].__cause__) is not None and cause not in found:
        found.append(cause)
    return found


def run_now(work: Coroutine[Any, Any, T]) -> T:
    """Return the result of a coroutine that never waits, without an event loop."""
    try:
        work.send(None)
    except StopIteration as finished:
        result: T = finished.value
        return result
    work.close()
    raise AssertionError("the coroutine has waited")


def _in_percent_style(statement: str) -> str:
    return _PARAMETER_OR_NAME.sub(
        lambda found: "%s" if found[0].startswith("$") else found[0].replace("%", "%%"), statement
    )
