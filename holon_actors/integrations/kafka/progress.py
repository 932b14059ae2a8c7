"""Tracks which records of a partition are done, and so which offset may be committed. No I/O.

Records finish in any order, and the committed offset is that of the first unfinished record. So
after a crash some records run again, but none is lost. Offsets have gaps, because a topic also
holds transaction markers. The *owner* of a partition is the member of the consumer group that reads
it, and `slots` is the number of records that a member may run at a time.

Kafka stores a string of *metadata* with each committed offset. Holon tells the next owner two
things in it:

- The attempts of the records after the offset, as `OFFSET:ATTEMPTS,`. A process that a record has
  crashed cannot report that. So a new owner starts *carefully*: it commits the attempts of its
  first records before they run.
- Which records after the offset are already done, see `Finished`. An owner commits that when it
  hands the partition over, and with every commit if its flow may run only once.
"""

import base64
import zlib
from bisect import bisect_right
from collections import OrderedDict
from collections.abc import Iterable, Iterator, Mapping
from itertools import accumulate, pairwise

from holon_actors.integrations.consuming.source import Message

_PREFIX = "done1:"  # starts the entry of `Finished` in the metadata
# A broker rejects metadata of more than 4,096 bytes. The finished ranges get this many characters
# of it.
_TEXT_MAX = 2_000

_REPORTED_MAX = 100  # The attempts of this many records fit into `_METADATA_MAX`.
_METADATA_MAX = 2_000  # the characters that the attempts get


class Finished:
    """The records after the committed offset that are done, as half-open ranges of offsets.

    When a partition changes its owner, records may be done after one that has waited for its key
    and not started. The next owner skips them. Versions of Holon without this entry of the metadata
    ignore it, and run them again.

    Format 1 of the entry is `done1:` and then, compressed and in base64, the distances between the
    bounds of the ranges. The first distance is from zero, and dots separate them.
    """

    def __init__(self, ranges: Iterable[tuple[int, int]] = ()) -> None:
        # The start and the end of each range in turn, strictly rising.
        self._bounds: list[int] = []
        for first, end in sorted(ranges):
            if self._bounds and first <= self._bounds[-1]:
                self._bounds[-1] = max(end, self._bounds[-1])
            elif first < end:
                self._bounds += first, end

    @classmethod
    def read(cls, metadata: str) -> Finished:
        """Return the ranges of an offset's metadata. Other programs may have written anything."""
        _, _, rest = metadata.partition(_PREFIX)
        entry, _, _ = rest.partition(",")
        try:
            packed = base64.b64decode(entry)
            bounds = list(accumulate(map(int, zlib.decompress(packed).split(b"."))))
            return cls(zip(bounds[::2], bounds[1::2], strict=True))
        except ValueError, zlib.error:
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
        """Return the ranges that end after `offset`."""
        ranges = zip(self._bounds[::2], self._bounds[1::2], strict=True)
        return [(first, end) for first, end in ranges if end > offset]

    def text(self) -> str:
        """Return the entry for the metadata, with as many of the first ranges as fit."""
        bounds = self._bounds
        while bounds:
            distances = ".".join(str(later - earlier) for earlier, later in pairwise([0, *bounds]))
            packed = base64.b64encode(zlib.compress(distances.encode(), 9)).decode()
            if len(packed) <= _TEXT_MAX:
                return f"{_PREFIX}{packed},"
            # Keep the first three quarters of the ranges, each with both of its bounds.
            bounds = bounds[: len(bounds) * 3 // 8 * 2]
        return ""


class PartitionProgress:
    """The progress of one partition since this member got it.

    `_open` has the records from the first unfinished one on, and `_done` the offsets among them
    that are finished. Invariant: the first record in `_open` is not done.
    """

    def __init__(
        self, committed: int | None, metadata: str | None = "", *, stays_careful: bool = False
    ) -> None:
        self._committed = committed  # the offset that the broker has
        self._reported = metadata or ""  # the metadata that the broker has
        self._next = committed  # the offset after the last record that was added
        self._open: OrderedDict[int, Message] = OrderedDict()
        self._done: set[int] = set()
        self.finished = Finished.read(self._reported)  # what earlier owners have finished
        # By offset, the attempts that earlier owners have started, and whose outcome is unknown.
        self._earlier_attempts = {
            offset: attempts
            for offset, attempts in _read(self._reported)
            if offset not in self.finished
        }
        # True until this member has moved the offset, and no earlier attempts are left.
        self.is_careful = True
        self.stays_careful = stays_careful  # True for a flow that may run only once

    def is_suspect(self, offset: int) -> bool:
        """Return whether a record has to run alone, as it may have crashed several processes."""
        return self._earlier_attempts.get(offset, 0) >= 2

    def may_start(self, offset: int, slots: int) -> bool:
        """Return whether a record may start while the partition starts carefully.

        The more earlier attempts a record has, the fewer others run beside it. That narrows down
        which record crashes the process.
        """
        earlier = self._earlier_attempts.get(offset, 0)
        if self.stays_careful:
            slots = min(slots, _REPORTED_MAX)
        if earlier == 0:
            open_max = slots
        elif earlier == 1:
            open_max = max(1, slots // 4)
        else:
            open_max = 1
        return len(self._open) < open_max

    def add(self, offset: int, message: Message) -> None:
        """Register a fetched record, and set its message's `attempts`."""
        message.attempts = self._earlier_attempts.pop(offset, 0) + 1
        if self._earlier_attempts:
            # Records with lower offsets that have not come are no longer in the topic.
            self._forget_attempts_before(offset + 1)
        self._open[offset] = message
        self._next = offset + 1

    def finish(self, offset: int) -> None:
        """Mark a record as done."""
        self._done.add(offset)
        while self._open:
            first = next(iter(self._open))
            if first not in self._done:
                break
            del self._open[first]
            self._done.discard(first)

    def reopen(self, offset: int, uncommitted: Mapping[int, Message]) -> None:
        """Undo `finish`. `uncommitted` includes this record and all later ones that are done."""
        from_offset = {
            number: message for number, message in uncommitted.items() if number >= offset
        }
        self._done |= from_offset.keys() - self._open.keys()
        self._done.discard(offset)
        self._open = OrderedDict(sorted((from_offset | self._open).items()))

    def skip_to(self, offset: int) -> None:
        """Note that no more records will come before `offset`."""
        self._next = max(offset, self._next or 0)
        self._forget_attempts_before(offset)

    def _forget_attempts_before(self, first: int) -> None:
        self._earlier_attempts = {
            offset: count for offset, count in self._earlier_attempts.items() if offset >= first
        }

    def assume(self, offset: int, metadata: str) -> None:
        """Note what the broker has, which may differ from the offset at which reading starts."""
        self._committed = offset
        self._reported = metadata

    def __len__(self) -> int:
        return len(self._open)

    def to_commit(self, *, attempts: bool = False, is_last: bool = False) -> tuple[int, str] | None:
        """Return the offset and the metadata to commit, or None if there is nothing new.

        New metadata alone is a reason to commit only if `attempts` is true. With `is_last`, the
        metadata also tells the next owner which later records are done.
        """
        reached = next(iter(self._open), self._next)
        if reached is None:
            return None
        reached = self.finished.next_open(reached)
        done = self._done_ranges() if is_last or self.stays_careful else ()
        ranges = [*self.finished.behind(reached), *done]
        metadata = self._metadata() + Finished(ranges).text()
        has_new_attempts = attempts and metadata != self._reported
        if reached == self._committed and not has_new_attempts:
            return None
        return reached, metadata

    def to_commit_before(self, end: int, *, is_last: bool) -> tuple[int, str]:
        """Return a commit like that of `to_commit`, which adds no record from `end` on.

        `end` is the offset of a record that is done, and that the broker does not know as done.
        """
        reached = min(self.finished.next_open(next(iter(self._open), end)), end)
        ranges = self.finished.behind(reached) + Finished.read(self._reported).behind(reached)
        if is_last:
            ranges += [(first, after) for first, after in self._done_ranges() if after <= end]
        return reached, self._metadata() + Finished(ranges).text()

    def _done_ranges(self) -> Iterator[tuple[int, int]]:
        """Yield a range of offsets for each record that is done.

        The range also covers the unused offsets just before the record, so that neighbours can
        merge.
        """
        first = 0
        for offset in self._open:
            if offset in self._done:
                yield first, offset + 1
            first = offset + 1

    def _metadata(self) -> str:
        """Return the attempts that have started, as `OFFSET:ATTEMPTS,` for each record."""
        # `attempts` includes the current attempt, which counts only if it has started.
        begun = {
            offset: message.attempts - (not message.has_started)
            for offset, message in self._open.items()
            # A record that is done runs again after a crash, but has not caused the crash. So its
            # attempt is left out, unless the flow may run only once.
            if self.stays_careful or offset not in self._done
        }
        text = ""
        for offset, attempts in (begun | self._earlier_attempts).items():
            if attempts:
                text += f"{offset}:{attempts},"
            if len(text) > _METADATA_MAX:
                break
        return text

    def committed(self, offset: int, metadata: str) -> None:
        """Record a successful commit."""
        if offset != self._committed and not self._earlier_attempts:
            self.is_careful = self.stays_careful
        self._committed = offset
        self._reported = metadata


def select_covered(offset: int, metadata: str, among: Iterable[int]) -> list[int]:
    """Return the offsets in `among` that a commit of `offset` and `metadata` marks as done."""
    finished = Finished.read(metadata)
    return sorted(candidate for candidate in among if candidate < offset or candidate in finished)


def _read(metadata: str) -> Iterable[tuple[int, int]]:
    """Yield the offsets and the attempts in the metadata of a commit."""
    for entry in metadata.split(","):
        offset, _, attempts = entry.partition(":")
        if offset.isdigit() and attempts.isdigit():
            yield int(offset), int(attempts)
