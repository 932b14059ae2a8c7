"""Finds a store in PostgreSQL, and creates it if that is allowed."""

from __future__ import annotations

from typing import Protocol

from holon_actors.errors import ConfigError
from holon_actors.storage import _postgres_schema as schema
from holon_actors.storage._store_threads import check_format
from holon_actors.storage.copy_support import Format
from holon_actors.storage.store import StoreFailure

__all__ = ["Setup"]

_EXISTS = ("23505", "42P07", "42710", "42723")  # error codes


class _Connection(Protocol):
    def first_row(self, statement: str, ignored: tuple[str, ...] = ()) -> list[bytes]: ...
    def read_format(self) -> Format: ...


class Setup:
    """What all connections of one client know about the place of its store."""

    def __init__(self, name: str, *, create: bool, is_copy_target: bool) -> None:
        self._name = name
        self._create = create
        self._is_copy_target = is_copy_target

    def take_options(self, url: str) -> str:
        """Read Holon's own options, and return the URL for libpq."""
        return url

    def qualified(self, statement: str) -> bytes:
        """Return a statement as it is sent."""
        return statement.encode()

    def open(self, connection: _Connection) -> bool:
        """Check or create the store. Return whether the role can call `holon_commit_many_1`."""
        for _ in range(3):  # another process may be creating the store at the same time
            if not (missing := self._missing(connection)):
                self._create = False
                return connection.first_row(schema.HAS_COMMIT_MANY) == [b"t"]
            connection.first_row(missing, _EXISTS)
        raise ConfigError(
            f"{self._name} is not a Holon store, or is damaged: it has only some of the tables "
            "holon_format and holon_rows and of their functions"
        )

    def _missing(self, connection: _Connection) -> str:
        flags = [cell == b"t" for cell in connection.first_row(schema.INSPECT)]
        is_standby, has_format, has_rows, has_functions = flags
        if is_standby:  # its rows may be out of date
            raise StoreFailure("it is a standby server, not the primary")
        if has_format:
            check_format(self._name, *connection.read_format(), is_copy_target=self._is_copy_target)
        functions = "" if has_functions else schema.CREATE_FUNCTIONS + schema.CREATE_COMMIT_MANY
        if has_format and has_rows:
            return functions
        if not self._create:
            raise ConfigError(f"there is no store at {self._name}: its tables do not exist")
        return schema.CREATE_TABLES + functions
