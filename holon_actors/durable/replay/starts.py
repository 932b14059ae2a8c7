"""Counts how often a step has started, for `current_call().attempt`.

A record counts its own starts, after crashes and resumes. Each attempt of a `retry` has another
record with the same idempotency key, and a long `retry` deletes those of its later attempts.
"""

from __future__ import annotations

from collections.abc import Iterable

from holon_actors.durable.rows import Record

__all__ = ["Starts"]

# The deleted steps whose counts a backoff keeps, apart from those of the last attempt. Steps whose
# inputs differ in each attempt would otherwise let it grow.
_OLDER_MAX = 100


class Starts:
    """The records of the calls within retries, by the idempotency keys whose starts they count."""

    def __init__(self) -> None:
        self._by_key: dict[str, dict[Record, None]] = {}

    def of(self, record: Record) -> int:
        """Return the starts of the call of a record, with those in earlier attempts."""
        key = record.key
        others = (each for each in self._by_key.get(key, ()) if each is not record)
        return _starts_in(record, key) + sum(_starts_in(each, key) for each in others)

    def add(self, record: Record) -> None:
        """Count a record for the later attempts of the retries around it."""
        for key in _keys_of(record):
            self._by_key.setdefault(key, {})[record] = None

    def remove(self, record: Record) -> None:
        """Forget a record."""
        for key in _keys_of(record) if self._by_key else ():
            records = self._by_key.get(key, {})
            records.pop(record, None)
            if not records:
                self._by_key.pop(key, None)

    def move_to(self, backoff: Record, dropped: Iterable[Record]) -> None:
        """Have a backoff count the starts of records that are about to be deleted."""
        older = dict(backoff.dropped_starts or {})
        latest: dict[str, int] = {}
        for record in dropped:
            is_counted = record.kind in ("step", "loop")
            for key in [record.key] if is_counted else record.dropped_starts or ():
                latest[key] = latest.get(key, 0) + older.pop(key, 0) + _starts_in(record, key)
        self.remove(backoff)
        backoff.dropped_starts = dict([*older.items()][-_OLDER_MAX:]) | latest or None
        self.add(backoff)


def _keys_of(record: Record) -> list[str]:
    return [record.key, *(record.dropped_starts or ())]


def _starts_in(record: Record, key: str) -> int:
    if record.key == key:
        return record.attempts + record.dropped_attempts
    return (record.dropped_starts or {}).get(key, 0)
