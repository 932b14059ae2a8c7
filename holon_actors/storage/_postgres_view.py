"""The view `holon_jobs`, which decodes the rows by which Holon lists its jobs.

Such a row has the key `l STATUS FLOW TIME ID`, and the id and nonce in MessagePack: see
`durable.rows.keys`. The view calls no function of the store, so a dump of the tables restores it.
"""

from __future__ import annotations

__all__ = ["CREATE_VIEW"]


def _string_in(data: str) -> str:
    """Return the SQL for the bytes of the MessagePack string with which `data` starts."""
    return f"""CASE get_byte({data}, 0)
        WHEN 217 THEN substr({data}, 3, get_byte({data}, 1))
        WHEN 218 THEN substr({data}, 4, get_byte({data}, 1) * 256 + get_byte({data}, 2))
        WHEN 219 THEN substr({data}, 6, ('x' || encode(substr({data}, 2, 4), 'hex'))::bit(32)::int)
        ELSE substr({data}, 2, get_byte({data}, 0) - 160) END"""


def _text_of(data: str) -> str:
    """Return the SQL for UTF-8 as text. What the database may reject, such as NUL or half a
    surrogate pair, is escaped, or one job would fail every query.
    """
    return f"""CASE WHEN getdatabaseencoding() IN ('UTF8', 'SQL_ASCII')
            AND encode({data}, 'hex') !~ '^(..)*(00|ed[ab])'
        THEN convert_from({data}, 'UTF8') ELSE encode({data}, 'escape') END"""


# A condition on the status reads only that part of the index. OFFSET 0 keeps all other conditions
# away from rows of other kinds. A job's own row has the names that a key shortens or escapes.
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
