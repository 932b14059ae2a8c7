"""Which records of a partition are done. Pure: messages in, the offset to commit out.

Records end in any order. Only what all before it are done with may be committed: a crash then
repeats records, and loses none. Offsets have gaps, as a topic also has marks of transactions.

A committed offset comes with the attempts of the records behind it, as a process that a record has
crashed cannot report that. The next owner of the partition starts carefully: it commits the
attempts of the first records before they run. An owner that leaves in order also commits which
records behind the offset are done, and so does every owner whose flow may run only once.
"""

from __future__ import annotations

import base64
import zlib
from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate, pairwise

from holon_actors.integrations.consuming.source import Message

_PREFIX = "done1:"
_TEXT_MAX = 2_000  # characters; the attempts take the other half of what a broker accepts

_REPORTED_MAX = 100  # attempts that fit into that
_METADATA_MAX = 2_000  # characters; a broker rejects more than 4,096 bytes


# Records that are done behind the committed offset, as an entry of that offset's metadata.
#
# When a partition changes its owner, records may be done behind one that has not started, which
# waited for its key. The next owner skips them. Versions without this entry ignore it, and run them
# again.
#
# Format 1 is `done1:` and then, compressed and in base64, the distances between the bounds of the
# ranges. The first distance is from zero, and dots separate them.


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


class PartitionProgress:
    """The records of one partition that have come.

    Invariant: `_open` starts with a record that is not done.
    """

    def __init__(
        self, committed: int | None, metadata: str | None = "", *, stays_careful: bool = False
    ) -> None:
        self._committed = committed
        self._reported = metadata or ""
        self._next = committed  # after the last record that came
        self._open: OrderedDict[int, Message] = OrderedDict()
        self._done: set[int] = set()
        # Attempts that an earlier owner had started, and whose outcome is unknown.
        self.finished = Finished.read(self._reported)  # by an earlier owner
        self._earlier = {each: n for each, n in _read(self._reported) if each not in self.finished}
        self.is_careful = True  # until an offset was committed from here
        self.stays_careful = stays_careful  # for flows that may run only once

    def is_suspect(self, offset: int) -> bool:
        """Return whether a record has to run alone, as it may have ended several processes."""
        return self._earlier.get(offset, 0) >= 2

    def may_start(self, offset: int, slots: int) -> bool:
        """Return whether a record may start beside those that are open, of a partition that starts
        carefully. The more processes have ended with it, the fewer run together.
        """
        earlier = self._earlier.get(offset, 0)
        if self.stays_careful:
            slots = min(slots, _REPORTED_MAX)
        most = (slots, max(1, slots // 4), 1)[min(earlier, 2)]
        return len(self._open) < most

    def add(self, offset: int, message: Message) -> None:
        """Take in that a record has come."""
        message.attempts = self._earlier.pop(offset, 0) + 1
        if self._earlier:  # those before it are not in the topic any more
            self._earlier = {each: n for each, n in self._earlier.items() if each > offset}
        self._open[offset] = message
        self._next = offset + 1

    def finish(self, offset: int) -> None:
        """Take in that a record is done."""
        self._done.add(offset)
        while self._open and (first := next(iter(self._open))) in self._done:
            del self._open[first]
            self._done.discard(first)

    def reopen(self, offset: int, uncommitted: Mapping[int, Message]) -> None:
        """Undo `finish`. `uncommitted` has the record, and all others that are done behind it."""
        behind = {each: message for each, message in uncommitted.items() if each >= offset}
        self._done |= behind.keys() - self._open.keys()
        self._done.discard(offset)
        self._open = OrderedDict(sorted((behind | self._open).items()))

    def skip_to(self, offset: int) -> None:
        """Take in that no more records come before an offset."""
        self._next = max(offset, self._next or 0)
        self._earlier = {each: n for each, n in self._earlier.items() if each >= offset}

    def assume(self, offset: int, metadata: str) -> None:
        """Take in that the broker has another offset than the one that this has started from."""
        self._committed, self._reported = offset, metadata

    def __len__(self) -> int:
        return len(self._open)

    def to_commit(self, *, attempts: bool = False, is_last: bool = False) -> tuple[int, str] | None:
        """Return the offset to commit, with the attempts behind it, or None if it is known. With
        `attempts`, also if only those are new. With `is_last`, the next owner learns what is done.
        """
        reached = next(iter(self._open), self._next)
        if reached is None:
            return None
        reached = self.finished.next_open(reached)
        done = self._done_ranges() if is_last or self.stays_careful else ()
        ranges = [*self.finished.behind(reached), *done]
        metadata = self._metadata() + Finished(ranges).text()
        if reached == self._committed and not (attempts and metadata != self._reported):
            return None
        return reached, metadata

    def _done_ranges(self) -> Iterator[tuple[int, int]]:
        """Yield a range for each record that is done, with the gap before it."""
        first = 0
        for offset in self._open:
            if offset in self._done:
                yield first, offset + 1
            first = offset + 1

    def _metadata(self) -> str:
        begun = {
            offset: message.attempts - (not message.has_started)
            for offset, message in self._open.items()
            if self.stays_careful or offset not in self._done  # those that are done come again
        }
        text = ""
        for offset, attempts in (begun | self._earlier).items():
            if attempts:
                text += f"{offset}:{attempts},"
            if len(text) > _METADATA_MAX:
                break
        return text

    def committed(self, offset: int, metadata: str) -> None:
        """Take in what was committed."""
        if offset != self._committed and not self._earlier:
            self.is_careful = self.stays_careful
        self._committed, self._reported = offset, metadata


def _read(metadata: str) -> Iterable[tuple[int, int]]:
    for each in metadata.split(","):
        offset, _, attempts = each.partition(":")
        if offset.isdigit() and attempts.isdigit():
            yield int(offset), int(attempts)
