"""Remembers the latest changes of keys, so that watches can read them. Pure.

`ChangeHistory` keeps the changes with their values. Its limits, a number of changes and of bytes,
depend only on the order of the log, so all replicas delete the same changes. `ChangedKeys` is an
index beside it, with which a watch skips the changes of other keys.

A *revision* numbers a change of the store, and keys that change together share one. A *watch* reads
the changes after some revision, for the keys with some prefix.
"""

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from dataclasses import dataclass, field
from operator import attrgetter
from typing import Any, NamedTuple

_CHANGE_BYTES = 128  # about the memory for a change, without the characters of its key
_BLOCK_BYTES = 1 << 16  # a block ends with the revision that fills it
# A block counts as at most this many bytes, so that a bulk delete does not displace all others.
_COUNTED_MAX = 1 << 18
_BYTES_MAX = 1 << 24

_SCANNED_MAX = 32  # Up to this many changes are quicker to scan than to look up in the index.


@dataclass(slots=True)
class _Block:
    """The keys and revisions of consecutive changes, up to the revision `last`."""

    last: int
    size: int = 0
    changes: list[tuple[str, int]] = field(default_factory=list)
    is_sorted: bool = True

    def revisions(self, prefix: str, after: int) -> Iterator[int]:
        """Yield the revisions after `after` at which a key with this prefix has changed."""
        if not self.is_sorted:
            self.changes.sort()
            self.is_sorted = True
        for place in range(bisect_left(self.changes, (prefix, 0)), len(self.changes)):
            key, revision = self.changes[place]
            if not key.startswith(prefix):
                return
            if revision > after:
                yield revision


class ChangedKeys:
    """An index of the keys of all changes after the revision `since`.

    It has no values, and so reaches further back than the history. It is not a part of snapshots,
    and no command depends on it: members may differ in how far back it reaches.

    `checkpoint` moves to the latest revision whenever half of the index is new. A watch from before
    the checkpoint is then told to continue from a later revision, while the index still reaches
    back to the watch's own.
    """

    def __init__(self, since: int) -> None:
        self.checkpoint = 0
        self._since = since
        self._blocks = [_Block(since)]
        self._size = 0  # counted bytes since the checkpoint

    def add(self, key: str, revision: int) -> None:
        """Add the latest change."""
        block = self._blocks[-1]
        if block.size >= _BLOCK_BYTES and revision != block.last:
            self._close(block)
            block = _Block(revision)
            self._blocks.append(block)
        block.changes.append((key, revision))
        block.size += len(key) + _CHANGE_BYTES
        block.last = revision
        block.is_sorted = False

    def unchanged_until(self, prefix: str, after: int) -> int:
        """Return the last revision up to which the keys with a prefix are known to be as they were
        at the revision `after`.
        """
        if after < self._since:
            return after
        for block in self._blocks[self._place(after) :]:
            first = min(block.revisions(prefix, after), default=0)
            if first:
                return first - 1
        return max(after, self._blocks[-1].last)

    def _close(self, block: _Block) -> None:
        """Count a full block. When enough is new, drop the old blocks and move the checkpoint."""
        self._size += min(block.size, _COUNTED_MAX)
        if self._size >= _BYTES_MAX // 2:
            # Watches may still be at the last checkpoint, but not before it.
            del self._blocks[: self._place(self.checkpoint)]
            self._since = max(self._since, self.checkpoint)
            self.checkpoint = block.last
            self._size = 0

    def _place(self, after: int) -> int:
        """Return the position of the first block that has a revision later than `after`."""
        return bisect_right(self._blocks, after, key=attrgetter("last"))


class Past(NamedTuple):
    """A change in the history. `value` is None if the key was deleted."""

    revision: int
    kind: str
    key: str
    value: bytes | None


def _size(past: Past) -> int:
    if past.value is None:
        return len(past.key)
    return len(past.key) + len(past.value)


class ChangeHistory:
    """The latest changes, with their values.

    Invariant: all changes with a revision above `forgotten` are kept in order, from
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
        # Changes up to this revision may have been deleted.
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
        place = bisect_right(self._events, revision, self._first, key=attrgetter("revision"))
        for number in range(place, len(self._events)):
            yield self._events[number]

    def _forget_some(self) -> None:
        events = self._events
        first = self._first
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
