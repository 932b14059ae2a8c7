"""The SQL that creates what a store in PostgreSQL lacks.

It is one statement, so it is atomic with any client, both inside and outside of a transaction.
"""

from __future__ import annotations

import re

from holon_actors.errors import ConfigError
from holon_actors.storage._postgres_schema import CREATE_FUNCTIONS, CREATE_TABLES
from holon_actors.storage._postgres_view import CREATE_VIEW
from holon_actors.storage.shared_table import first_store_in

__all__ = ["checked_schema", "creation_script", "literal"]

_NAME_BYTES_MAX = 63


def checked_schema(name: str) -> str:
    """Raise `ConfigError` for a name that PostgreSQL would shorten, reject or replace."""
    is_invalid = re.search(r"^pg_|^\$user\Z|[\0\ud800-\udfff]", name)
    if is_invalid or not 0 < len(name.encode()) <= _NAME_BYTES_MAX:
        raise ConfigError("invalid schema: expected 1 to 63 bytes of UTF-8, not pg_... or $user")
    return name


def literal(text: str) -> str:
    """Return a string of SQL, without anything that a driver could take for a parameter."""
    escaped = re.sub(r"['\\$%:\0-\x1f]", lambda found: f"\\x{ord(found[0]):02x}", text)
    return f"'{text}'" if escaped == text else f"E'{escaped}'"


def creation_script(schema: str | None) -> str:
    """Return the SQL for the store in a schema, or in the search path. Raises `ConfigError`."""
    default = f"coalesce({first_store_in('old_path')}, current_schema())"
    functions = "".join(
        f"\nIF to_regproc('{name}') IS NULL THEN\n{create}\n"
        f"GRANT EXECUTE ON FUNCTION {name} TO PUBLIC;\nEND IF;\n"
        for create, name in re.findall(r"(?s)(CREATE FUNCTION (\w+).*?\$\$;)", CREATE_FUNCTIONS)
    )
    return f"""\
-- Creates the missing parts of a Holon store, and changes nothing that exists.
-- The functions run with the privileges of their caller, so they give no access to the tables.
DO $holon$
DECLARE
    old_path text := current_setting('search_path');
    target text;
BEGIN
PERFORM pg_advisory_xact_lock(hashtext('holon store schema'));
target := quote_ident({default if schema is None else literal(checked_schema(schema))});
IF target NOT IN (SELECT quote_ident(nspname) FROM pg_namespace) THEN
    EXECUTE 'CREATE SCHEMA ' || target;
END IF;
PERFORM set_config('search_path', coalesce(target, ''), true);

IF to_regclass(target || '.holon_format') IS NULL OR to_regclass('holon_rows') IS NULL THEN\
{CREATE_TABLES}END IF;
{functions}
IF to_regclass('holon_jobs') IS NULL THEN{CREATE_VIEW}END IF;

PERFORM set_config('search_path', old_path, true);
EXCEPTION WHEN raise_exception OR feature_not_supported THEN  -- an event trigger forbids DDL
    RAISE insufficient_privilege USING MESSAGE = SQLERRM;
END $holon$;
"""  # noqa: S608 - the name is quoted
