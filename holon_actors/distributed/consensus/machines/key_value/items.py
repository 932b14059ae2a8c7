"""The keys and their values. Pure. `changes.py` decides what a command changes.

Values are stored as encoded bytes: readers cannot modify them in place, comparing them needs no
knowledge of classes, and a snapshot copies no values.
"""

from collections.abc import Iterator
from itertools import takewhile
from typing import Any, NamedTuple

from sortedcontainers import SortedList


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
        # The keys are always in order, so that no read or change has to sort all of them.
        self._sorted_keys = SortedList()

    def __len__(self) -> int:
        return len(self._stored)

    def get(self, key: str) -> StoredValue | None:
        """Return the entry of a key, or None."""
        return self._stored.get(key)

    def matching(self, prefix: str, after: str = "") -> Iterator[str]:
        """Iterate in order over the keys that start with `prefix` and come after `after`."""
        if after and after >= prefix:
            keys = self._sorted_keys.irange(after, inclusive=(False, True))
        else:
            keys = self._sorted_keys.irange(prefix)
        return takewhile(lambda key: key.startswith(prefix), keys)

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
            self._sorted_keys.remove(key)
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
            self._sorted_keys.add(key)
