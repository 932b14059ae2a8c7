"""Finds a store in PostgreSQL, and creates it if that is allowed.

Only the first connection of a client looks at the search path. From then on every statement names
the schema, as a pooler's connection keeps the search path that another client has set.
"""

from __future__ import annotations

import json
import logging
import re
from functools import lru_cache
from typing import Any, Protocol
from urllib.parse import quote, unquote

from holon_actors.errors import ConfigError
from holon_actors.storage._store_threads import check_format
from holon_actors.storage.copy_support import Format
from holon_actors.storage.postgres_script import checked_schema, creation_script, literal
from holon_actors.storage.shared_table import SharedTable, first_store_in
from holon_actors.storage.store import StoreFailure

_log = logging.getLogger("holon_actors.durable")

_EXISTS = ("23505", "42P06", "42P07", "42710", "42723")  # error codes
_APPLY = "apply the SQL of `holon store schema`"
_BEFORE_QUERY = re.compile(r"^(\w+://(?:[^@/]*@)?[^?]*)\??")
_NAMES = re.compile(
    r"'(holon_rows|holon_format)'(?=::regclass|\))"
    r"|(?<![.'\w])(holon_rows|holon_format)\b|(holon_\w+_\d+)\(\$1\b"
)
# `tables` has whether the role sees rows of each. Older releases created the functions at the start
# of the search path, also if the tables were elsewhere.
_INSPECT = f"""-- Finds a Holon store.
SELECT to_json(found) FROM pg_settings,
LATERAL (SELECT coalesce({{schema}}, {first_store_in("setting")}) AS schema) chosen, LATERAL (
    SELECT schema, pg_is_in_recovery() AS is_standby, {first_store_in("reset_val")} AS usual, (
        SELECT n.nspname FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
        WHERE proname IN ('holon_read_1', 'holon_commit_1')
            AND (n.nspname = schema OR NOT {{is_named}} AND pg_function_is_visible(p.oid))
        GROUP BY 1 HAVING count(*) = 2 ORDER BY n.nspname <> schema LIMIT 1
    ) AS functions, ARRAY(
        SELECT n.nspname FROM pg_proc p JOIN pg_namespace n ON n.oid = pronamespace
        WHERE proname = 'holon_commit_many_1' AND has_function_privilege(p.oid, 'execute')
    ) AS with_commit_many, array_agg(NOT row_security_active(c.oid) OR EXISTS (
        SELECT FROM pg_policy, unnest(polroles) r WHERE polrelid = c.oid AND polpermissive
            AND polcmd IN ('*', 'r') AND (r = 0 OR pg_has_role(r, 'usage'))
    )) AS tables, bool_or(row_security_active(c.oid)) AS has_policies,
    ARRAY(SELECT schemaname FROM pg_tables WHERE tablename = 'holon_rows') AS stores
    FROM pg_class c JOIN pg_namespace s ON s.oid = relnamespace
    WHERE nspname = schema AND relname IN ('holon_format', 'holon_rows')
) found WHERE name = 'search_path'
"""  # noqa: S608 - constants


class _Connection(Protocol):
    def first_row(self, statement: str, ignored: tuple[str, ...] = ()) -> list[bytes]: ...
    def read_format(self) -> Format: ...


class KnownServer:
    """The server that all connections of one client use."""

    def __init__(self) -> None:
        self.table: SharedTable | None = None
        self.last_read_at: float | None = None  # by its clock
        self.is_read_only = False
        self._timeline: int | None = None

    def move_to(self, found: SharedTable, timeline: int | None) -> None:
        """Use the server of a new connection. Raises `StoreFailure` if that has a restored copy."""
        if self.table is not None and self.table.database != found.database:
            if self._is_copy(found, timeline):
                raise StoreFailure(
                    f"the server at {found.address} has a copy of the store, and is no promoted"
                    f" replica of that at {self.table.address}: remove it from the address"
                )
            _log.warning("the server of the store %s has restarted or was replaced", found.store)
        self.table = found
        self._timeline = timeline

    def _is_copy(self, found: SharedTable, timeline: int | None) -> bool:
        """Return whether it took writes at another address while the known server did. A store that
        an administrator moves keeps its address, or is made read-only first.
        """
        assert self.table is not None
        if self.is_read_only or found.address == self.table.address:
            return False
        if timeline is None or self._timeline is None or timeline > self._timeline:
            return False
        return self.last_read_at is None or found.server_started_at < self.last_read_at


class Setup:
    """What all connections of one client know about the place of its store."""

    def __init__(self, name: str, *, create: bool, is_copy_target: bool) -> None:
        self._name = name
        self._may_create_tables = create
        self._is_copy_target = is_copy_target
        self._options = {"create": "true"}
        self._place = ("", "", False)  # see `_qualified`

    def take_options(self, url: str) -> str:
        """Read Holon's own options, and return the URL for libpq. Raises `ConfigError`."""
        _, place, query = _BEFORE_QUERY.split(url)
        kept = []
        for option in filter(None, query.split("&")):
            key, _, value = option.partition("=")
            if key in ("schema", "create"):
                self._options[key] = unquote(value, errors="surrogateescape")
            else:
                kept.append(option)
        if (schema := self._options.get("schema")) is not None:
            self._place = checked_schema(schema), schema, False
        if self._options["create"] not in ("true", "false", "all"):
            raise ConfigError("the option create of the store: expected true, false or all")
        return f"{place}?{'&'.join([*kept, 'client_encoding=UTF8'])}"

    def with_schema(self, url: str) -> str:
        """Return the URL by which another process finds the same store."""
        _, place, query = _BEFORE_QUERY.split(url)
        schema, functions, _ = self._place
        return f"{place}?schema={quote(schema)}&{query}" if schema and schema == functions else url

    def qualified(self, statement: str) -> bytes:
        """Return a statement with the schema in its names, unless it starts with a comment."""
        return _qualified(statement, *self._place)

    def open(self, connection: _Connection) -> bool:
        """Check or create the store. Return whether the role can call `holon_commit_many_1`."""
        may_create = self._may_create_tables  # before another connection has seen the new store
        found = self._inspect(connection)
        if not (found["tables"] and found["functions"]):
            if self._options["create"] != "false" and (found["tables"] or may_create):
                if found["stores"] and not found["schema"]:
                    message = "creating a store at %s, although there is one in the schemas %s"
                    _log.warning(message, self._name, found["stores"])
                connection.first_row(creation_script(found["schema"]), _EXISTS)
                found = self._inspect(connection)
        elif self._options["create"] == "all":
            try:
                connection.first_row(creation_script(found["schema"]), _EXISTS)
            except ConfigError as error:
                _log.warning("the store works, but lacks optional parts: %s (%s)", _APPLY, error)
        if not found["tables"]:
            hint = f": {_APPLY}" if self._may_create_tables else ""
            raise ConfigError(f"there is no store at {self._name}: its tables do not exist{hint}")
        if not found["functions"]:
            raise ConfigError(f"the store {self._name} lacks its functions: {_APPLY}")
        return found["functions"] in found["with_commit_many"]

    def _inspect(self, connection: _Connection) -> dict[str, Any]:
        known = self._place[0]
        statement = _INSPECT.format(
            schema=literal(known) if known else "NULL", is_named="schema" in self._options
        )
        found: dict[str, Any] = json.loads(connection.first_row(statement)[0])
        if found["is_standby"]:  # its rows may be out of date
            raise StoreFailure("it is a standby server, not the primary")
        if not known and found["usual"] not in (None, found["schema"]):
            problem = (
                f"a pooler or its client has changed the search path of {self._name}, which hides"
                f" the store in the schema {found['usual']!r}: add schema=NAME to the URL"
            )
            if not found["tables"]:
                raise ConfigError(problem)
            _log.warning("%s", problem)
        if found["tables"]:
            self._check(connection, found)
        return found

    def _check(self, connection: _Connection, found: dict[str, Any]) -> None:
        if len(found["tables"]) == 1:
            raise ConfigError(
                f"{self._name} is not a Holon store, or is damaged: it has only some of the tables "
                "holon_format and holon_rows"
            )
        if not all(found["tables"]):
            raise ConfigError(
                f"row-level security hides the rows of the store {self._name}: disable it for "
                "holon_format and holon_rows, or give this role a policy for all rows"
            )
        self._may_create_tables = False
        self._place = found["schema"], found["functions"] or found["schema"], found["has_policies"]
        check_format(self._name, *connection.read_format(), is_copy_target=self._is_copy_target)


@lru_cache(maxsize=1024)
def _qualified(statement: str, tables: str, functions: str, has_policies: bool) -> bytes:
    """`tables` and `functions` are their schemas. A function finds the tables by the search path,
    so its first argument sets that for the transaction.
    """
    if not tables or statement.startswith("--"):
        return statement.encode()
    tables, functions = ('"' + name.replace('"', '""') + '"' for name in (tables, functions))
    path = f"concat_ws(',', {literal(tables)}, nullif(current_setting('search_path'), ''))"
    is_set = f"set_config('search_path', {path}, true) IS NOT NULL"
    if not has_policies:  # the cast fails, and the next connection checks the new policies
        is_set += f""" AND CASE WHEN row_security_active({literal(f"{tables}.holon_rows")})
            THEN 'row-level security was turned on' END::boolean IS NULL"""

    def replace(name: re.Match[str]) -> str:
        if name[3]:
            return f"{functions}.{name[3]}(CASE WHEN {is_set} THEN $1::bytea[] END"
        return literal(f"{tables}.{name[1]}") if name[1] else f"{tables}.{name[2]}"

    return _NAMES.sub(replace, statement).encode()
