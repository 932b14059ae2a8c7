"""The history of the latest changes, for watches. Pure.

Its limits, a number of changes and of bytes, depend only on the order of the log, so that all
replicas delete the same changes.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator
from typing import Any, NamedTuple

from holon_actors.distributed.consensus.machines.key_value.changed_keys import ChangedKeys

__all__ = ["ChangeHistory", "Past"]

_SCANNED_MAX = 32  # so few changes are quicker to go through than to look up


class Past(NamedTuple):
    """A change in the history. `value` is None if the key was deleted."""

    revision: int
    kind: str
    key: str
    value: bytes | None


def _size(past: Past) -> int:
    return len(past.key) + (0 if past.value is None else len(past.value))


class ChangeHistory:
    """Invariant: all changes with a revision above `forgotten` are kept in order, from
    `_events[_first]` on.
    """

    def __init__(self, events_max: int, bytes_max: int) -> None:
        self._events_max = events_max
        self._bytes_max = bytes_max
        self.clear(0)

    def clear(self, revision: int) -> None:
        """Start again, with no changes up to a revision."""
        self._events: list[Past] = []
        self._first = 0
        self._bytes = 0
        self.forgotten = revision
        self.keys = ChangedKeys(revision)

    def append(self, past: Past) -> None:
        """Add the latest change, and delete the oldest ones beyond the limits."""
        self._events.append(past)
        self.keys.add(past.key, past.revision)
        self._bytes += _size(past)
        if self._bytes > self._bytes_max or len(self._events) - self._first > self._events_max:
            self._forget_some()

    def start_of(self, prefix: str, after: int) -> int:
        """Return a revision from which a watch sees the same changes as from `after`."""
        few = len(self._events) < _SCANNED_MAX or self._events[-_SCANNED_MAX].revision <= after
        if few and after >= self.forgotten:
            return after
        return self.keys.unchanged_until(prefix, after)

    def after(self, revision: int) -> Iterator[Past]:
        """Iterate over the kept changes with a higher revision."""
        place = bisect_right(self._events, revision, self._first, key=_revision)
        for number in range(place, len(self._events)):
            yield self._events[number]

    def _forget_some(self) -> None:
        events, first = self._events, self._first
        while self._bytes > self._bytes_max or len(events) - first > self._events_max:
            self._bytes -= _size(events[first])
            self.forgotten = events[first].revision
            first += 1
        self._first = first
        if first * 2 > len(events):
            del events[:first]
            self._first = 0

    def copy(self) -> list[Past]:
        """Return the changes for a snapshot."""
        return self._events[self._first :]

    def load(self, events: list[Any]) -> None:
        """Add changes from a snapshot, the oldest first."""
        for past in events:
            self.append(Past(*past))


def _revision(past: Past) -> int:
    return past.revision
