"""The application's own connections to PostgreSQL, whatever their library.

No library is imported here: an object of one means that the application has imported it. The
coroutines of a sync connection never wait, so one piece of code serves both kinds.
"""

from __future__ import annotations

import re
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from holon_actors.errors import ConfigError

__all__ = ["Address", "AppConnection", "adapt", "address_of", "run_now"]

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
_PARAMETER_OR_NAME = re.compile(r'\$\d+|"[^"]*"')


class AppConnection(ABC):
    """A connection that Holon neither commits, rolls back nor closes."""

    is_async = False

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
            return [row[0] for row in cursor.fetchall()]


class _AsyncPsycopg(AppConnection):
    is_async = True

    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        psycopg = sys.modules["psycopg"]
        async with psycopg.AsyncCursor(self._given, row_factory=psycopg.rows.tuple_row) as cursor:
            await cursor.execute(_in_percent_style(statement), parameters, prepare=False)
            return [row[0] for row in await cursor.fetchall()]


class _Psycopg2(AppConnection):
    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
        with self._given.cursor(cursor_factory=sys.modules["psycopg2.extensions"].cursor) as cursor:
            cursor.execute(_in_percent_style(statement), parameters)
            return [row[0] for row in cursor.fetchall()]


class _Asyncpg(AppConnection):
    is_async = True

    async def execute(self, statement: str, *parameters: Any) -> list[Any]:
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
            return [row[0] for row in cursor.fetchall()]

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
        return await self._run(
            lambda _: [row[0] for row in connection.exec_driver_sql(statement, [parameters])]
        )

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
