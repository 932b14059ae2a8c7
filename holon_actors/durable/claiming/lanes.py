"""Reads the first rows of each lane: the turns of keys, or the jobs that wait for one limit."""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from holon_actors.durable.rows import keys
from holon_actors.storage.store import Range, Row

__all__ = ["Lanes"]


class Lanes:
    """Finds all lanes with one range for each that it knows, and one more. So a long lane hides no
    other, and a store without lanes costs a single range.
    """

    def __init__(self) -> None:
        self._known: list[bytes] = []

    def ranges(self, limit: int) -> list[Range]:
        """Return what the next poll reads."""
        bounds = [keys.LANES, *map(keys.after, self._known), keys.after(keys.LANES)]
        return [Range(start, end, limit) for start, end in pairwise(bounds)]

    def take(
        self, ranges: Sequence[Range], found: Sequence[Sequence[Row]]
    ) -> tuple[dict[bytes, list[Row]], bool]:
        """Return the rows by the prefix of their lane, and whether a new lane may hide others."""
        lanes: dict[bytes, list[Row]] = {}
        hidden = []
        for wanted, rows in zip(ranges, found, strict=True):
            for row in rows:
                lanes.setdefault(keys.lane_of(row.key), []).append(row)
            if len(rows) == wanted.limit and keys.after(keys.lane_of(rows[-1].key)) != wanted.end:
                hidden.append(wanted)
        # A known lane that a new one has hidden is not forgotten.
        kept = [each for each in self._known if any(keys.after(each) == r.end for r in hidden)]
        self._known = sorted({*lanes, *kept})
        return lanes, bool(hidden)
