"""Reads the timeline of a durable job, a page at a time: each attempt, wait, event and child."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from holon_actors.durable.connection import StoreConnection
from holon_actors.durable.replay import LATE_ATTEMPT
from holon_actors.durable.rows import Record, keys
from holon_actors.storage.store import Range

__all__ = ["FILTERS", "Window", "read_timeline"]

# The statuses that each filter lets pass.
FILTERS = {"failed": ("failed",), "unfinished": ("running", "waiting", "interrupted")}
_SCAN = 1_000  # records in one read
_ERROR_MAX = 300  # characters


@dataclass(frozen=True, slots=True)
class Window:
    """The first records from `start` on, or else the last ones before `end`, or the last of all."""

    start: int | None = None
    end: int | None = None
    only: str | None = None  # one of `FILTERS`
    name: str = ""  # a part of the name
    limit: int = 100

    @property
    def is_filtered(self) -> bool:
        """True if it leaves records out."""
        return bool(self.only or self.name)

    def shows(self, record: Record) -> bool:
        """Return whether a record passes the filters."""
        has_status = self.only is None or record.status in FILTERS[self.only]
        return has_status and self.name.casefold() in record.name.casefold()


async def read_timeline(connection: StoreConnection, job_id: str, window: Window) -> dict[str, Any]:
    """Return the `entries` in a window, the `total` of all, the number `before` them, and where the
    `earlier` and the `later` window are, if there are any.
    """
    prefix = keys.records(job_id)
    records, has_more = await _read_window(connection, prefix, window)
    before = Range(prefix, prefix + keys.number(records[0].seq if records else 0))
    total, skipped = (await connection.read([], [keys.under(prefix), before])).counts
    is_forward = window.start is not None
    has_earlier = skipped > 0 if is_forward else has_more
    has_later = has_more if is_forward else window.end is not None
    if not window.is_filtered:
        has_later = has_later and skipped + len(records) < total
    attempts = await _attempts(connection, prefix, records, is_whole=len(records) == total)
    return {
        "entries": [_entry(record, attempts.get(record.seq, 1)) for record in records],
        "total": total,
        "before": skipped,
        "earlier": records[0].seq if records and has_earlier else None,
        "later": records[-1].seq + 1 if records and has_later else None,
    }


async def _read_window(
    connection: StoreConnection, prefix: bytes, window: Window
) -> tuple[list[Record], bool]:
    """Return the records in order, and whether there are more in the direction of reading."""
    is_reverse = window.start is None
    size = _SCAN if window.is_filtered else window.limit + 1
    start = prefix + keys.number(window.start or 0)
    has_end = is_reverse and window.end is not None
    end = prefix + keys.number(window.end or 0) if has_end else keys.after(prefix)
    found: list[Record] = []
    while len(found) <= window.limit:
        (rows,) = (await connection.read([Range(start, end, size, is_reverse)])).rows
        found += filter(window.shows, (Record.of(row.value) for row in rows))
        if len(rows) < size:
            break
        start, end = (start, rows[-1].key) if is_reverse else (rows[-1].key + b"\x00", end)
    return sorted(found[: window.limit], key=lambda each: each.seq), len(found) > window.limit


async def _attempts(
    connection: StoreConnection, prefix: bytes, records: Sequence[Record], *, is_whole: bool
) -> dict[int, int]:
    """Return the number of each record's last attempt. The attempts of a `retry` are records with
    one key, so the others are read only if a record repeats a call.
    """
    counted = Counter[str]()
    found = {record.seq: record.attempts for record in records}
    repeated = [
        each
        for each in records
        if each.kind in ("step", "event", "child") and (each.number or LATE_ATTEMPT in each.scope)
    ]
    wanted = {each.key for each in repeated}

    def count(record: Record) -> None:
        if record.key in wanted:
            counted[record.key] += record.attempts
            found[record.seq] = counted[record.key]
            counted[record.key] += record.dropped_attempts

    if is_whole or not repeated:
        for record in records:
            count(record)
    else:
        earlier = Range(prefix, prefix + keys.number(repeated[-1].seq + 1))
        async for rows in connection.scan(earlier):
            for row in rows:
                count(Record.of(row.value))
    return found


def _entry(record: Record, attempt: int) -> dict[str, Any]:
    return {
        "seq": record.seq,
        "kind": record.kind,
        "name": record.name,
        "status": record.status,
        "attempt": attempt,
        "crashes": record.crashes,
        "started_at": record.started_at,
        "finished_at": record.finished_at,
        "due": record.due,
        "child": record.child,
        "error": record.error[:_ERROR_MAX],
    }
