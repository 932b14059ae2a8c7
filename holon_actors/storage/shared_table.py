"""The statements that Holon runs in the application's transactions.

None of them reads the store's rows, and none touches a row that an engine may wait for. So they
cause no serialization failure, and an open transaction holds up nobody.

With `connection=` or `transaction=`, Holon writes to the store's table through the application's
own connection to PostgreSQL. This module checks that such a connection leads to the store's
database, and inserts or replaces rows. A row's *stamp* is its version: a number that changes with
each write.
"""

from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import NamedTuple, Protocol, TypeGuard

from holon_actors.errors import ConfigError
from holon_actors.storage.app_connections import Address, AppConnection
from holon_actors.storage.store import FORMAT

# Identifies a database by the start time of its server and its name. Nothing that is stored would
# do: a physical copy of the server has all of that, even the system identifier. The result is
# bytes, which no setting or encoding of a session changes.
DATABASE_IDENTITY = (
    "timestamptz_send(pg_postmaster_start_time()) || convert_to(current_database(), 'UTF8')"
)
_SERVER_BYTES = 8  # the length of the start time in that identity
_EPOCH_S = 946_684_800  # PostgreSQL counts from the year 2000


def first_store_in(path: str) -> str:
    """Return the SQL for the first schema of a search path that has a store. Unlike PostgreSQL, it
    does not skip one that the role may not use.
    """
    # The regular expression splits the path into its entries. CASE turns an entry into a name:
    # `$user` is the current role, an unquoted name is lowered, and a quoted one loses its quotes.
    return f"""(
    SELECT nspname
    FROM regexp_matches({path}, '(("[^"]*")+|[^, ]+)', 'g') WITH ORDINALITY p (part, n)
    JOIN pg_namespace s ON nspname = CASE
        WHEN part[1] IN ('$user', '"$user"') THEN current_user
        WHEN part[2] IS NULL THEN lower(part[1] COLLATE "C")::name
        ELSE replace(left(substr(part[1], 2), -1), '""', '"')::name END
    JOIN pg_class ON relnamespace = s.oid AND relname IN ('holon_format', 'holon_rows')
    ORDER BY n LIMIT 1
)"""  # noqa: S608 - constants


# The search path in which to look for the store: the schema $1, or else the path that a new session
# of this role would have.
_PATH = """coalesce(nullif($1::text, ''), (
    SELECT substr(setting, 13) FROM pg_db_role_setting, unnest(setconfig) setting
    WHERE starts_with(setting, 'search_path=')
        AND setrole IN (0, quote_ident(session_user)::regrole::oid)
        AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database()))
    ORDER BY setrole DESC, setdatabase DESC LIMIT 1
), (
    SELECT reset_val FROM pg_settings
    WHERE name = 'search_path' AND (reset_val = boot_val OR source = 'configuration file')
))"""
# Returns the database's identity, a zero byte and the store's schema, but only if the session has
# the role $2 and may read the store.
_FIND = f"""
SELECT {DATABASE_IDENTITY} || decode('00', 'hex') || convert_to(quote_ident(nspname), 'UTF8')
FROM pg_namespace n JOIN pg_class c ON relnamespace = n.oid AND relname = 'holon_format'
WHERE nspname = {first_store_in(_PATH)} AND current_user = session_user AND NOT pg_is_in_recovery()
    AND has_schema_privilege(n.oid, 'usage') AND has_table_privilege(c.oid, 'select')
    AND session_user = $2::text
"""  # noqa: S608 - constants

# The server's time as 8 bytes. As a subquery without references to the rows, it runs only once.
_NOW = "(SELECT int8send((date_part('epoch', clock_timestamp()) * 1e6)::bigint))"
# Inserts rows only if the connection leads to the database whose identity is $4.
_IF_SAME = f"WHERE {DATABASE_IDENTITY} = $4::bytea RETURNING 1"
# Both statements insert into the table `{}`. The key is $1, the server's time and $2, the stamp is
# 1, and the value is $3. `_APPEND` takes an array for each of the three, to insert many rows.
_APPEND_ONE = f"INSERT INTO {{}} SELECT $1::bytea || {_NOW} || $2::bytea, 1, $3::bytea {_IF_SAME}"
_APPEND = f"""
INSERT INTO {{}} SELECT prefix || {_NOW} || suffix, 1, value
FROM unnest($1::bytea[], $2::bytea[], $3::bytea[]) AS given (prefix, suffix, value) {_IF_SAME}
"""  # noqa: S608 - constants
# Sets the value of the row with the key $1 to $2, if its stamp is $3. A replaced row gets the stamp
# 2 and a missing one is inserted with 1, so the statement returns true for the first, false for the
# second, and nothing for another stamp. $4 limits how long the transaction may then be idle. Unlike
# an UPDATE it takes no predicate lock, which would make SERIALIZABLE transactions fail.
_REPLACE = """
INSERT INTO {} AS stored VALUES ($1::bytea, 1, $2::bytea)
ON CONFLICT (key) DO UPDATE SET stamp = 2, value = excluded.value WHERE stored.stamp = $3::bigint
RETURNING stamp = 2, set_config('idle_in_transaction_session_timeout', $4::text, true)
"""
_STATEMENT_BYTES = 32 << 20  # `append` sends a statement once its values are larger than this

_NewRow = tuple[bytes, bytes, bytes]  # the prefix and the suffix of its key, and its value


class SharedTable(NamedTuple):
    """The table of a store, as other connections to its database find it."""

    store: str  # the name of the store, for messages
    name: str  # with its schema, and quoted
    database: bytes  # the result of `DATABASE_IDENTITY`
    address: Address | None  # of the store's own connections
    # Whether the store's own connections are known to have no pooler.
    is_direct: bool = False

    @property
    def server_started_at(self) -> float:
        """When its server has started, by that server's clock."""
        return _EPOCH_S + int.from_bytes(self.database[:_SERVER_BYTES]) / 1e6

    async def check(self, where: str, connection: AppConnection) -> None:
        """Raise `ConfigError` for a connection to another database. Only the first one to each
        address, other than the store's, costs a statement.
        """
        checked = _checked_addresses(self.store, self.address)
        if connection.address is None or connection.address not in checked:
            await self._compare(where, connection)
            checked.add(connection.address)
            connection.is_first_at_address = connection.address is not None

    async def _compare(self, where: str, connection: AppConnection) -> None:
        """Ask the connection for its database, and raise `ConfigError` if it is not the store's."""
        (identity,) = map(bytes, await connection.execute(f"SELECT {DATABASE_IDENTITY}"))
        if identity != self.database:
            server = identity[:_SERVER_BYTES]
            name = identity[_SERVER_BYTES:].decode()
            other = "" if self.database.startswith(server) else " of another server"
            raise ConfigError(
                f"{where}: the connection is to the database {name!r}{other}, and not to that of"
                f" the store {self.store}"
            )

    async def append(
        self, where: str, connection: AppConnection, groups: Sequence[Sequence[_NewRow]]
    ) -> None:
        """Insert rows. A key has the server's time between its prefix and its suffix, which is the
        same within a group. Raises `ConfigError` for another database, and inserts nothing there.
        """
        await self.check(where, connection)  # a missing table would abort the transaction
        rows: list[_NewRow] = []
        size = 0
        for number, group in enumerate(groups, 1):
            rows += group
            size += sum(len(value) for _, _, value in group)
            if size > _STATEMENT_BYTES or number == len(groups):
                values: Iterable[object]
                if len(rows) == 1:
                    statement = _APPEND_ONE.format(self.name)
                    values = rows[0]
                else:
                    statement = _APPEND.format(self.name)
                    values = map(list, zip(*rows, strict=True))  # An array for each column.
                if not await connection.execute(statement, *values, self.database):
                    await self._compare(where, connection)
                    raise ConfigError(f"{where}: the server has inserted no row into {self.name}")
                rows = []
                size = 0

    async def replace(
        self, connection: AppConnection, key: bytes, expected: int, value: bytes, idle_s: float
    ) -> bool:
        """Replace the value of a row with the stamp `expected`. After False the transaction has to
        roll back. The server ends it if it is idle for `idle_s` from now on.
        """
        idle_ms = str(round(idle_s * 1000))
        statement = _REPLACE.format(self.name)
        result = await connection.execute(statement, key, value, expected, idle_ms)
        # The row was missing, as it would be in a copy of the database.
        if result == [False]:
            await self._compare("transaction=", connection)
        return result == [True]


class SharedStore(Protocol):
    """A store whose database the application can use too."""

    @property
    def known_table(self) -> SharedTable | None:
        """The table as the store's newest connection has found it."""

    async def table_through(self, connection: AppConnection) -> SharedTable | None:
        """Find the table through a connection of the application that may share a pool with the
        store. Returns None for any other connection, or if the table is not found that way.
        """

    async def shared_table(self) -> SharedTable:
        """Ask the server. Raises the errors of `Store`."""


async def find_table(
    store: str, connection: AppConnection, schema: str, role: str
) -> SharedTable | None:
    """Return the store's table as `role` finds it in the database of a connection. Returns None if
    `_FIND` finds none, or if the store has another format. `schema` is quoted, or empty for the
    role's search path.
    """
    for result in await connection.execute(_FIND, schema, role):
        database, _, quoted = bytes(result).rpartition(b"\0")
        schema = quoted.decode()
        if await connection.execute(f"SELECT format FROM {schema}.holon_format") == [FORMAT]:  # noqa: S608
            return SharedTable(store, f"{schema}.holon_rows", database, connection.address)
    return None


def is_shared(store: object) -> TypeGuard[SharedStore]:
    """Return whether a store is in PostgreSQL."""
    return hasattr(store, "shared_table")


@lru_cache(maxsize=256)
def _checked_addresses(_store: str, store_address: Address | None) -> set[Address | None]:
    """Return the addresses that are known to lead to a store. The cache makes all callers share
    the set, to which they add.
    """
    return {store_address}
