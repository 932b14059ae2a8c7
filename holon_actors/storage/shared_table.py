"""The statements that Holon runs in the application's transactions.

None of them reads the store's table, and none touches a row that an engine may wait for. So they
cause no serialization failure, and an open transaction holds up nobody.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import lru_cache
from typing import NamedTuple, Protocol, TypeGuard

from holon_actors.errors import ConfigError
from holon_actors.storage.app_connections import Address, AppConnection

__all__ = ["DATABASE_IDENTITY", "SharedStore", "SharedTable", "is_shared"]

DATABASE_IDENTITY = """
SELECT system_identifier || ' ' || pg_catalog.current_database()
FROM pg_catalog.pg_control_system()
"""

# A subquery without references to the rows runs once.
_NOW = "(SELECT int8send((date_part('epoch', clock_timestamp()) * 1e6)::bigint))"
_APPEND_ONE = (
    f"INSERT INTO {{}} VALUES ($1::bytea || {_NOW} || $2::bytea, 1, $3::bytea) RETURNING 1"  # noqa: S608
)
_APPEND = f"""
INSERT INTO {{}} SELECT prefix || {_NOW} || suffix, 1, value
FROM unnest($1::bytea[], $2::bytea[], $3::bytea[]) AS given (prefix, suffix, value) RETURNING 1
"""  # noqa: S608 - constants
# Unlike an UPDATE it takes no predicate lock, which would make SERIALIZABLE transactions fail.
_REPLACE = """
INSERT INTO {} AS stored VALUES ($1::bytea, 1, $2::bytea)
ON CONFLICT (key) DO UPDATE SET stamp = 2, value = excluded.value WHERE stored.stamp = $3::bigint
RETURNING stamp = 2, set_config('idle_in_transaction_session_timeout', $4::text, true)
"""
_STATEMENT_BYTES = 32 << 20


class SharedTable(NamedTuple):
    """The table of a store, as other connections to its database find it."""

    store: str
    name: str  # with its schema, and quoted
    database: str  # the result of `DATABASE_IDENTITY`
    address: Address | None  # of the store's own connections

    async def check(self, where: str, connection: AppConnection) -> None:
        """Raise `ConfigError` for a connection to another database. Only the first one to each
        address, other than the store's, costs a statement.
        """
        address = connection.address
        known = _addresses_of(self)
        if address is not None and address in known:
            return
        (found,) = await connection.execute(DATABASE_IDENTITY)
        if found != self.database:
            server, _, name = found.partition(" ")
            other = "" if self.database.startswith(f"{server} ") else " of another server"
            raise ConfigError(
                f"{where}: the connection is to the database {name!r}{other}, and not to that of"
                f" the store {self.store}"
            )
        known.add(address)

    async def append(
        self, connection: AppConnection, groups: Sequence[Sequence[tuple[bytes, bytes, bytes]]]
    ) -> None:
        """Insert rows, each given as a prefix, a suffix and a value. A key has the server's time
        between the two, which is the same within a group.
        """
        rows: list[tuple[bytes, bytes, bytes]] = []
        size = 0
        for group in groups:
            if size > _STATEMENT_BYTES:
                await self._append(connection, rows)
                rows = []
                size = 0
            rows += group
            size += sum(len(value) for _, _, value in group)
        await self._append(connection, rows)

    async def _append(
        self, connection: AppConnection, rows: Sequence[tuple[bytes, bytes, bytes]]
    ) -> None:
        if len(rows) == 1:
            await connection.execute(_APPEND_ONE.format(self.name), *rows[0])
        elif rows:
            await connection.execute(_APPEND.format(self.name), *map(list, zip(*rows, strict=True)))

    async def replace(
        self, connection: AppConnection, key: bytes, expected: int, value: bytes, idle_s: float
    ) -> bool:
        """Replace the value of a row with the stamp `expected`. After False the transaction has to
        roll back. The server ends it if it is idle for `idle_s` from now on.
        """
        idle_ms = str(round(idle_s * 1000))
        statement = _REPLACE.format(self.name)
        return await connection.execute(statement, key, value, expected, idle_ms) == [True]


class SharedStore(Protocol):
    """A store whose database the application can use too."""

    @property
    def known_table(self) -> SharedTable | None:
        """The last result of `shared_table`, unless the store has connected again since."""

    async def shared_table(self) -> SharedTable:
        """Ask the server. Raises the errors of `Store`."""


def is_shared(store: object) -> TypeGuard[SharedStore]:
    """Return whether a store is in PostgreSQL."""
    return hasattr(store, "shared_table")


@lru_cache(maxsize=256)
def _addresses_of(table: SharedTable) -> set[Address | None]:
    return {table.address}
