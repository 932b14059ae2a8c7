"""Copies the live entries of the oldest segment to the end of the log, so that the segment can be
deleted.

Without cleaning, a group that writes seldom would keep the whole log from its last write on. Only
the oldest segment is cleaned, and only while less than half of the log is live. That bounds both
the size of the log and the amount of copying. Each append does a little of the work, so that no
append waits for all of it.

A *segment* is one file of the log, and a *record* is one write to it. An entry is *live* until it
is truncated, or compacted into a snapshot. A *piece* is a range of entries that are still packed as
bytes.
"""

from collections.abc import Iterator, Mapping

from holon_actors.distributed.consensus.core.entries import Entry
from holon_actors.distributed.consensus.storage.group_state import GroupState
from holon_actors.distributed.consensus.storage.journal import Journal, Segment
from holon_actors.distributed.consensus.storage.record_format import RecordKind
from holon_actors.distributed.consensus.storage.record_payloads import (
    RecordPayload,
    decode_body,
    encode_body,
)
from holon_actors.distributed.consensus.storage.replay import PackedEntries, Piece, entries_of
from holon_actors.distributed.consensus.storage.segments import read_records
from holon_actors.distributed.consensus.wire.packing import pack_entries

_COPY_BYTES = 256 << 10


class Cleaning:
    """The cleaning of one segment. `states` maps the groups' numbers to their states."""

    def __init__(
        self, journal: Journal, segment: Segment, states: Mapping[int, GroupState]
    ) -> None:
        self._journal = journal
        self._segment = segment
        self._states = states
        self._steps = self._work()

    def advance(self, budget: int) -> bool:
        """Read and copy about `budget` bytes. Returns True once the segment is clean.

        Raises `StoreBroken`, `LogCorrupted` and `StorageError`.
        """
        if self._journal.segments[0].number > self._segment.number:
            return True  # the segment has been deleted, as none of it was live
        while budget > 0:
            done = next(self._steps, None)
            if done is None:
                return True
            budget -= done
        return False

    def _work(self) -> Iterator[int]:
        """Read the segment, then copy its live entries. Yields the size of each step in bytes."""
        pieces_by_group: dict[int, PackedEntries] = {}
        for header, payload in read_records(self._segment.file, self._segment.number):
            if header.kind in {RecordKind.RECORD, RecordKind.COPY}:
                self._note(pieces_by_group, header.kind, *decode_body(payload))
            yield header.size
        for group, pieces in pieces_by_group.items():
            yield from self._copy_all(group, pieces)

    def _note(
        self, pieces_by_group: dict[int, PackedEntries], kind: int, body: RecordPayload, blob: bytes
    ) -> None:
        """Update a group's pieces with one record: drop the entries that the record removes, and
        keep its own entries if any of them are live.
        """
        pieces = pieces_by_group.setdefault(body.group, PackedEntries())
        if kind == RecordKind.RECORD:
            pieces.cut(body)
        if body.last and any(self._live(body.group, body.first, body.last)):
            pieces.insert((body.first, body.last, blob))

    def _copy_all(self, group: int, pieces: PackedEntries) -> Iterator[int]:
        batch: list[Piece] = []
        size = 0
        for piece in pieces:
            batch.append(piece)
            _, _, blob = piece
            size += len(blob)
            if size >= _COPY_BYTES:
                self._copy(group, batch)
                yield size
                batch = []
                size = 0
        self._copy(group, batch)
        yield size

    def _copy(self, group: int, batch: list[Piece]) -> None:
        """Copy the entries of a batch that are still live: some may have died since
        they were read.
        """
        entries: dict[int, Entry] = {}
        for piece in batch:
            entries |= {entry.index: entry for entry in entries_of(piece)}
        for first, last in list(self._live(group, 1, max(entries, default=0))):
            live = [entries[index] for index in range(first, last + 1) if index in entries]
            if live:
                self._write(group, live)

    def _write(self, group: int, live: list[Entry]) -> None:
        first = live[0].index
        last = live[-1].index
        blob = pack_entries(live)
        body = RecordPayload(group, 0, None, 0, 0, None, False, 0, 0, first, last)
        before = self._journal.bytes_written
        segment = self._journal.write(RecordKind.COPY, encode_body(body, blob))
        self._states[group].move(first, last, segment, self._journal.bytes_written - before)

    def _live(self, group: int, first: int, last: int) -> Iterator[tuple[int, int]]:
        """Return the live parts of a range of entries that lie in this segment."""
        for span in self._states[group].spans:
            if span.segment == self._segment.number and span.first <= last and span.last >= first:
                yield max(span.first, first), min(span.last, last)
