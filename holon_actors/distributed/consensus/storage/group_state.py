"""The state of one group in the log, and which segments hold its live entries. Pure.

The state is updated in the same way when a record is written and when it is recovered. A *span* is
a range of consecutive entries in one segment. The spans tell the store which segments it still
needs.

A *segment* is one file of the log, and a *record* is one write to it. An entry is *live* until it
is truncated, or compacted into a snapshot.
"""

from dataclasses import dataclass, field

from holon_actors.distributed.consensus.core.entries import SnapshotMeta
from holon_actors.distributed.consensus.storage.record_payloads import RecordPayload, Standing

NOWHERE = 0


@dataclass(slots=True)
class EntryRange:
    """Consecutive entries in one segment, and the size of their records in bytes."""

    segment: int
    first: int
    last: int
    size: int

    def part(self, first: int, last: int) -> EntryRange:
        """Return a part of the range. Its size is an estimate."""
        share = (last - first + 1) / (self.last - self.first + 1)
        return EntryRange(self.segment, first, last, int(self.size * share))


@dataclass(slots=True)
class GroupState:
    """The state of one group.

    Invariant: the spans follow on `compacted_index` and on each other, without gaps.

    The segment `NOWHERE` stands for entries known only from the first record of a segment. Copies
    of the entries must follow in the log.
    """

    # The number by which records in this log refer to the group.
    number: int
    name: str
    group_id: int = 0  # 0: not known yet
    # The random id of this member's data directory.
    folder_id: int = 0
    # The directory ids of other members, by name. A negative id is in doubt.
    established: dict[str, int] = field(default_factory=dict)
    term: int = 0
    vote: str | None = None
    commit: int = 0
    snapshot: SnapshotMeta | None = None
    compacted_index: int = 0
    compacted_term: int = 0
    spans: list[EntryRange] = field(default_factory=list)

    @classmethod
    def of(cls, standing: Standing) -> GroupState:
        """Return the state of a group as stored in the first record of a segment."""
        state = cls(
            standing.number,
            standing.name,
            standing.group_id,
            standing.folder_id,
            standing.established,
            standing.term,
            standing.vote,
            standing.commit,
            standing.snapshot,
            standing.compacted_index,
            standing.compacted_term,
        )
        if standing.last_index > standing.compacted_index:
            span = EntryRange(NOWHERE, standing.compacted_index + 1, standing.last_index, 0)
            state.spans.append(span)
        return state

    @property
    def standing(self) -> Standing:
        """The state without the entries."""
        return Standing(
            self.number,
            self.name,
            self.group_id,
            self.folder_id,
            self.established,
            self.term,
            self.vote,
            self.commit,
            self.compacted_index,
            self.compacted_term,
            self.last_index,
            self.snapshot,
        )

    @property
    def last_index(self) -> int:
        """The index of the last entry, or of the last compacted entry if the log is empty."""
        return self.spans[-1].last if self.spans else self.compacted_index

    @property
    def live_bytes(self) -> int:
        """The approximate size of the live entries' records in bytes."""
        return sum(span.size for span in self.spans)

    def take(self, body: RecordPayload, segment: int, size: int) -> None:
        """Apply a record of `size` bytes in a segment.

        Raises ValueError if its entries do not follow on the present ones.
        """
        _, self.term, self.vote, self.commit, truncate_from, snapshot, _, _, _, first, last = body
        if snapshot is not None:
            self._take_snapshot(body, snapshot)
        if truncate_from:
            self._truncate(truncate_from)
        if last:
            self._extend(segment, first, last, size)

    def move(self, first: int, last: int, segment: int, size: int) -> None:
        """Note that entries have been copied to another segment."""
        spans: list[EntryRange] = []
        for span in self.spans:
            if span.last < first or span.first > last:
                spans.append(span)
                continue
            if span.first < first:
                spans.append(span.part(span.first, first - 1))
            spans.append(EntryRange(segment, max(span.first, first), min(span.last, last), size))
            if span.last > last:
                spans.append(span.part(last + 1, span.last))
        self.spans = spans

    def _take_snapshot(self, body: RecordPayload, snapshot: SnapshotMeta) -> None:
        self.snapshot = snapshot
        if body.reset:
            self.spans.clear()
            self.compacted_index = snapshot.index
            self.compacted_term = snapshot.term
        elif body.compacted_index > self.compacted_index:
            self.compacted_index = body.compacted_index
            self.compacted_term = body.compacted_term
            self._compact(body.compacted_index)

    def _compact(self, index: int) -> None:
        dead_spans = 0
        for span in self.spans:
            if span.last > index:
                break
            dead_spans += 1
        del self.spans[:dead_spans]
        if self.spans:
            self.spans[0] = self.spans[0].part(index + 1, self.spans[0].last)

    def _truncate(self, index: int) -> None:
        while self.spans and self.spans[-1].first >= index:
            self.spans.pop()
        if self.spans and self.spans[-1].last >= index:
            self.spans[-1] = self.spans[-1].part(self.spans[-1].first, index - 1)

    def _extend(self, segment: int, first: int, last: int, size: int) -> None:
        span = self.spans[-1] if self.spans else None
        before = self.compacted_index if span is None else span.last
        if first != before + 1:
            raise ValueError(f"entry {first} follows entry {before} in group {self.name!r}")
        if span is not None and span.segment == segment:
            span.last = last
            span.size += size
        else:
            self.spans.append(EntryRange(segment, first, last, size))
