"""An index of the keys that have changed lately, with which a watch skips other keys. Pure.

It has no values, and so reaches further back than the history. It is not a part of snapshots, and
no command depends on it: members may differ in how far back it reaches.
"""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Iterator
from dataclasses import dataclass, field
from operator import attrgetter

__all__ = ["ChangedKeys"]

_CHANGE_BYTES = 128  # about the memory for a change, without the characters of its key
_BLOCK_BYTES = 1 << 16  # a block ends with the revision that fills it
_COUNTED_MAX = 1 << 18  # of one block, so that a bulk delete does not displace all others
_BYTES_MAX = 1 << 24


@dataclass(slots=True)
class _Block:
    """The keys and revisions of consecutive changes, up to the revision `last`."""

    last: int
    size: int = 0
    changes: list[tuple[str, int]] = field(default_factory=list)
    is_sorted: bool = True

    def revisions(self, prefix: str, after: int) -> Iterator[int]:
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
    """The keys of all changes after the revision `since`.

    `checkpoint` moves to the latest revision whenever half of the index is new. Watches from before
    it have to continue from a later revision, while the index still reaches back to theirs.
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
        block.last, block.is_sorted = revision, False

    def unchanged_until(self, prefix: str, after: int) -> int:
        """Return the last revision up to which the keys with a prefix are known to be as they were
        at the revision `after`.
        """
        if after < self._since:
            return after
        for block in self._blocks[self._place(after) :]:
            if first := min(block.revisions(prefix, after), default=0):
                return first - 1
        return max(after, self._blocks[-1].last)

    def _close(self, block: _Block) -> None:
        self._size += min(block.size, _COUNTED_MAX)
        if self._size >= _BYTES_MAX // 2:
            # Watches may still be at the last checkpoint, but not before it.
            del self._blocks[: self._place(self.checkpoint)]
            self._since = max(self._since, self.checkpoint)
            self.checkpoint, self._size = block.last, 0

    def _place(self, after: int) -> int:
        return bisect_right(self._blocks, after, key=attrgetter("last"))
