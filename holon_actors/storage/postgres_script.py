"""The SQL that creates whatever a store in PostgreSQL lacks.

It is one statement, so it is atomic with any client, both inside and outside of a transaction.

Besides the tables and functions it creates the view `holon_jobs`, which lets people query jobs in
SQL. The view decodes the index rows by which Holon lists its jobs (see `rows.keys`). The
key of such a row is the letter `l`, then the job's status, flow, time and id. Its value has the
job's id and a random nonce, in MessagePack. The view calls no function of the store, so it can be
restored from a dump that has only the tables.
"""

import re

from holon_actors.errors import ConfigError
from holon_actors.storage._postgres_schema import CREATE_FUNCTIONS, CREATE_TABLES
from holon_actors.storage.shared_table import first_store_in
from holon_actors.storage.sql_tables import TIMESTAMP, NewColumn

_NAME_BYTES_MAX = 63


def _string_in(data: str) -> str:
    """Return the SQL for the bytes of the MessagePack string with which `data` starts."""
    # After a first byte of 217, 218 or 219, the length follows in 1, 2 or 4 bytes. Otherwise the
    # first byte is 160 plus the length.
    return f"""CASE get_byte({data}, 0)
        WHEN 217 THEN substr({data}, 3, get_byte({data}, 1))
        WHEN 218 THEN substr({data}, 4, get_byte({data}, 1) * 256 + get_byte({data}, 2))
        WHEN 219 THEN substr({data}, 6, ('x' || encode(substr({data}, 2, 4), 'hex'))::bit(32)::int)
        ELSE substr({data}, 2, get_byte({data}, 0) - 160) END"""


def _text_of(data: str) -> str:
    """Return the SQL that decodes the UTF-8 bytes `data` as text.

    Bytes that the database may reject, such as NUL or half a surrogate pair, are escaped instead.
    Otherwise a single job with such a name would make every query of the view fail.
    """
    return f"""CASE WHEN getdatabaseencoding() IN ('UTF8', 'SQL_ASCII')
            AND encode({data}, 'hex') !~ '^(..)*(00|ed[ab])'
        THEN convert_from({data}, 'UTF8') ELSE encode({data}, 'escape') END"""


# A condition on the status reads only that part of the index. OFFSET 0 keeps the planner from
# applying other conditions to rows of other kinds. If a key has shortened or escaped the name of a
# flow, the name is taken from the job's own row.
CREATE_VIEW = f"""
CREATE OR REPLACE VIEW holon_jobs AS
SELECT {_text_of("id")} AS id,
    {_text_of("flow")} AS flow,
    status,
    timestamptz 'epoch' + interval '1 microsecond'
        * ('x' || encode(substr(entry, flow_end + 1, 8), 'hex'))::bit(64)::bigint AS created_at
FROM (
    VALUES ('queued'), ('running'), ('waiting'), ('paused'), ('done'), ('failed'), ('cancelled')
) statuses (status), LATERAL (
    SELECT substr(key, length(status) + 3) AS entry, substr(value, 3) AS job FROM holon_rows
    WHERE key > decode('l' || status, 'escape') AND key < decode('l' || status || '!', 'escape')
    OFFSET 0
) listed, LATERAL (SELECT position(decode('00', 'hex') IN entry) AS flow_end) ends, LATERAL (
    SELECT {_string_in("job")} AS id,
    CASE WHEN flow_end <= 96 AND position(decode('01', 'hex') IN substr(entry, 1, flow_end)) = 0
    THEN substr(entry, 1, flow_end - 1) ELSE (
        SELECT {_string_in("head")}
        FROM holon_rows, LATERAL (SELECT substr(value, length(job) + 5) AS head) rest
        WHERE key = 'j'::bytea || substr(entry, flow_end + 9) || 'h'::bytea
    ) END AS flow
    OFFSET 0
) names;
"""  # noqa: S608 - constants


def checked_schema(name: str) -> str:
    """Raise `ConfigError` for a name that PostgreSQL would shorten, reject or replace."""
    is_invalid = re.search(r"^pg_|^\$user\Z|[\0\ud800-\udfff]", name)
    if is_invalid or not 0 < len(name.encode()) <= _NAME_BYTES_MAX:
        raise ConfigError("invalid schema: expected 1 to 63 bytes of UTF-8, not pg_... or $user")
    return name


def literal(text: str) -> str:
    """Return a string of SQL, without anything that a driver could take for a parameter."""
    escaped = re.sub(r"['\\$%:\0-\x1f]", lambda match: f"\\x{ord(match[0]):02x}", text)
    return f"'{text}'" if escaped == text else f"E'{escaped}'"


def define_column(column: NewColumn) -> str:
    """Return the type and the default of a column in the table of a stored actor."""
    if column.default is None:
        return column.sql_type
    zone = "+00" if column.sql_type == TIMESTAMP else ""
    return f"{column.sql_type} DEFAULT {literal(f'{column.default}{zone}')}"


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
