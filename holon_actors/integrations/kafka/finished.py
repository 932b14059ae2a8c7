"""Records that are done behind the committed offset, as an entry of that offset's metadata.

When a partition changes its owner, records may be done behind one that has not begun, which waited
for its key. The next owner skips them. Versions without this entry ignore it, and run them again.

Format 1 is `done1:` and then, compressed and in base64, the distances between the bounds of the
ranges. The first distance is from zero, and dots separate them.
"""

from __future__ import annotations

import base64
import zlib
from bisect import bisect_right
from collections.abc import Iterable
from itertools import accumulate, pairwise

__all__ = ["Finished"]

_PREFIX = "done1:"
_TEXT_MAX = 2_000  # characters; the attempts take the other half of what a broker accepts


class Finished:
    """Ranges of offsets, each from its first one to the one behind its last."""

    def __init__(self, ranges: Iterable[tuple[int, int]] = ()) -> None:
        self._bounds: list[int] = []  # Invariant: strictly rising
        for first, end in sorted(ranges):
            if self._bounds and first <= self._bounds[-1]:
                self._bounds[-1] = max(end, self._bounds[-1])
            elif first < end:
                self._bounds += first, end

    @classmethod
    def read(cls, metadata: str) -> Finished:
        """Return the ranges of an offset's metadata. Other programs may have written anything."""
        try:
            packed = base64.b64decode(metadata.partition(_PREFIX)[2].partition(",")[0])
            bounds = list(accumulate(map(int, zlib.decompress(packed).split(b"."))))
            return cls(zip(bounds[::2], bounds[1::2], strict=True))
        except (ValueError, zlib.error):
            return cls()

    def __bool__(self) -> bool:
        return bool(self._bounds)

    def __contains__(self, offset: int) -> bool:
        return bisect_right(self._bounds, offset) % 2 == 1

    def next_open(self, offset: int) -> int:
        """Return the first offset from this one on that is in no range."""
        place = bisect_right(self._bounds, offset)
        return self._bounds[place] if place % 2 else offset

    def behind(self, offset: int) -> list[tuple[int, int]]:
        """Return the ranges that end behind an offset."""
        ranges = zip(self._bounds[::2], self._bounds[1::2], strict=True)
        return [each for each in ranges if each[1] > offset]

    def text(self) -> str:
        """Return the entry for the metadata, with as many of the first ranges as fit."""
        bounds = self._bounds
        while bounds:
            distances = ".".join(str(later - each) for each, later in pairwise([0, *bounds]))
            packed = base64.b64encode(zlib.compress(distances.encode(), 9)).decode()
            if len(packed) <= _TEXT_MAX:
                return f"{_PREFIX}{packed},"
            bounds = bounds[: len(bounds) * 3 // 8 * 2]
        return ""
