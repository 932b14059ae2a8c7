"""The keys and their values. Pure. `changes.py` decides what a command changes.

Values are stored as encoded bytes: readers cannot modify them in place, comparing them needs no
knowledge of classes, and a snapshot copies no values.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Collection, Iterator
from typing import Any, NamedTuple

# Even without a read, the index is rebuilt once its new and deleted keys outnumber both this limit
# and the keys that are present.
_CHANGES_BEFORE_REBUILD = 1_024
_FEW = 32  # Up to this many new keys are inserted one by one.


class KeyIndex:
    """An index of the keys in sorted order, for reading ranges.

    New keys are collected beside the sorted list until a range is read. Deleted keys stay in the
    list until there are many. So a change costs the same however many keys there are.

    Invariant: every key that is `present` is in `_sorted` or in `_fresh`.
    """

    def __init__(self, present: Collection[str]) -> None:
        self._present = present
        self._sorted: list[str] = []
        self._fresh: list[str] = []
        self._deleted_count = 0

    def added(self, key: str) -> None:
        """Add a key that was not present. It may have been deleted before."""
        self._fresh.append(key)
        self._rebuild_if_due()

    def deleted(self) -> None:
        """Count a deleted key."""
        self._deleted_count += 1
        self._rebuild_if_due()

    def matching(self, prefix: str, after: str) -> Iterator[str]:
        """Iterate in order over the keys that start with `prefix` and come after `after`."""
        self._merge()
        keys = self._sorted
        if after and after >= prefix:
            place = bisect_right(keys, after)
        else:
            place = bisect_left(keys, prefix)
        for number in range(place, len(keys)):
            key = keys[number]
            if not key.startswith(prefix):
                return
            if key in self._present:
                yield key

    def _merge(self) -> None:
        """Insert the new keys into the sorted list: a few one by one, many by sorting again."""
        if len(self._fresh) > _FEW:
            self._rebuild()
        for key in self._fresh:
            place = bisect_left(self._sorted, key)
            if self._sorted[place : place + 1] != [key]:
                self._sorted.insert(place, key)
        self._fresh = []

    def _rebuild_if_due(self) -> None:
        changes = len(self._fresh) + self._deleted_count
        if changes > _CHANGES_BEFORE_REBUILD and changes > len(self._present):
            self._rebuild()

    def _rebuild(self) -> None:
        # A key that was deleted and added again is in the lists twice.
        present = [key for key in self._sorted + self._fresh if key in self._present]
        self._sorted = list(dict.fromkeys(sorted(present)))
        self._fresh = []
        self._deleted_count = 0


class StoredValue(NamedTuple):
    """A value with its revisions and its lease."""

    value: bytes
    revision: int
    created: int
    lease: int


class KeyChange(NamedTuple):
    """The change of a key: a new value, or None to delete the key."""

    key: str
    value: bytes | None
    lease: int = 0


class Items:
    """The stored keys and values."""

    def __init__(self) -> None:
        self._stored: dict[str, StoredValue] = {}
        self._index = KeyIndex(self._stored)

    def __len__(self) -> int:
        return len(self._stored)

    def get(self, key: str) -> StoredValue | None:
        """Return the entry of a key, or None."""
        return self._stored.get(key)

    def matching(self, prefix: str, after: str = "") -> Iterator[str]:
        """Iterate in order over the keys that start with `prefix` and come after `after`."""
        return self._index.matching(prefix, after)

    def put(self, key: str, value: bytes, revision: int, lease: int) -> StoredValue | None:
        """Store a value. Returns the previous entry, or None."""
        before = self._stored.get(key)
        created = revision if before is None else before.created
        self._set(key, StoredValue(value, revision, created, lease), new=before is None)
        return before

    def delete(self, key: str) -> StoredValue | None:
        """Delete a key. Returns the previous entry, or None."""
        before = self._stored.pop(key, None)
        if before is not None:
            self._index.deleted()
        return before

    def leased(self) -> Iterator[tuple[str, int]]:
        """Iterate over the keys that have a lease, with its number."""
        return ((key, stored.lease) for key, stored in self._stored.items() if stored.lease)

    def copy(self) -> Iterator[tuple[str, StoredValue]]:
        """Iterate over the current entries for a snapshot, in the order in which the keys were
        added.
        """
        # `zip` makes the pairs one by one. Making them all at once would trigger the garbage
        # collector, which would traverse the whole state and take twenty times as long as this
        # copy.
        return zip(list(self._stored), list(self._stored.values()), strict=True)

    def load(self, items: list[Any]) -> None:
        """Add entries from a snapshot."""
        for key, value, revision, created, lease in items:
            self._set(key, StoredValue(value, revision, created, lease), new=True)

    def _set(self, key: str, stored: StoredValue, *, new: bool) -> None:
        self._stored[key] = stored
        if new:
            self._index.added(key)
