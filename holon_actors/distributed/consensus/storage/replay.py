"""Rebuilds the state of all groups from the records of a log. Pure.

`Replay` takes the records in order and passes each to its `FoundGroup`. A later record may truncate
or compact earlier entries, so entries stay packed, as *pieces*, until the whole log has been read.
Only those that are still live then are unpacked.

A *segment* is one file of the log, and a *record* is one write to it. An entry is *live* until it
is truncated, or compacted into a snapshot. A *blob* is consecutive entries, packed as bytes.
"""

from bisect import bisect_left
from collections.abc import Iterator
from operator import itemgetter
from typing import Final, TypeAlias

import msgpack

from holon_actors.distributed.consensus.core.effects import Recovered
from holon_actors.distributed.consensus.core.entries import Entry
from holon_actors.distributed.consensus.storage.gc_pause import collector_paused
from holon_actors.distributed.consensus.storage.group_state import GroupState
from holon_actors.distributed.consensus.storage.record_format import RecordKind
from holon_actors.distributed.consensus.storage.record_payloads import (
    Opening,
    RecordPayload,
    decode_body,
    decode_opening,
)
from holon_actors.distributed.consensus.storage.record_reader import RecordReader
from holon_actors.distributed.consensus.wire.packing import unpack_joined

# The positions of the indexes in a `Piece`.
_FIRST: Final = 0
_LAST: Final = 1
_first = itemgetter(_FIRST)


# A piece is the first and the last valid index, and the packed entries: one blob, or several as
# `join_blobs` returns them. The blobs may go on beyond the last valid index.
Piece: TypeAlias = tuple[int, int, bytes]

_RECORD = int(RecordKind.RECORD)  # faster to look up and compare than the member of an enum


def entries_of(piece: Piece, due: int = 0) -> list[Entry]:
    """Return the valid entries of a piece from index `due` on. Raises `MalformedEntries`."""
    first, last, blob = piece
    entries = unpack_joined(blob)
    if first >= due and len(entries) == last - first + 1:
        return entries
    return entries[max(due - first, 0) : last - first + 1]


class PackedEntries:
    """A list of pieces. Invariant: the pieces are sorted, and no index is in two of them."""

    def __init__(self) -> None:
        self._pieces: list[Piece] = []

    def __iter__(self) -> Iterator[Piece]:
        return iter(self._pieces)

    def drain(self) -> Iterator[Piece]:
        """Iterate over all pieces, and release a piece when the next is requested."""
        self._pieces.reverse()
        while self._pieces:
            yield self._pieces.pop()

    def cut(self, body: RecordPayload) -> None:
        """Remove the entries that a record has truncated or compacted."""
        if body.snapshot is not None:
            if body.reset:
                self._pieces.clear()
            else:
                self._compact(body.compacted_index)
        if body.truncate_from:
            self._truncate(body.truncate_from)

    def insert(self, piece: Piece) -> None:
        """Insert entries, unless they are copies of present ones."""
        pieces = self._pieces
        first, last, _ = piece
        if not pieces or pieces[-1][_LAST] < first:
            pieces.append(piece)
            return
        position = bisect_left(pieces, first, key=_first)
        if position > 0 and pieces[position - 1][_LAST] >= first:
            return
        if position < len(pieces) and pieces[position][_FIRST] <= last:
            return
        pieces.insert(position, piece)

    def _compact(self, index: int) -> None:
        dead = 0
        while dead < len(self._pieces) and self._pieces[dead][_LAST] <= index:
            dead += 1
        del self._pieces[:dead]

    def _truncate(self, index: int) -> None:
        pieces = self._pieces
        while pieces and pieces[-1][_FIRST] >= index:
            pieces.pop()
        if pieces and pieces[-1][_LAST] >= index:
            first, _, blob = pieces[-1]
            pieces[-1] = (first, index - 1, blob)


class FoundGroup:
    """A group found in the log."""

    def __init__(self, state: GroupState) -> None:
        self.state = state
        self._pieces = PackedEntries()
        self._entries: list[Entry] = []  # unpacked from the first pieces

    def take(self, body: RecordPayload, blob: bytes, segment: int, size: int) -> None:
        """Apply the next record. Raises ValueError if it is invalid."""
        self.state.take(body, segment, size)
        if body.truncate_from or body.snapshot is not None:
            self._pieces.cut(body)
        if body.last:
            self._pieces.insert((body.first, body.last, blob))

    def take_runs(self, records: RecordReader, segment: int) -> None:
        """Apply the next records, as far as they only add entries to this group."""
        while True:
            run = records.run(self.state.number, self.state.last_index + 1)
            if run is None:
                return
            body, _ = decode_body(run.payload)
            self.state.take(body._replace(first=run.first), segment, len(run.blobs))
            self._pieces.insert((run.first, run.last, run.blobs))

    def take_copy(self, body: RecordPayload, blob: bytes, segment: int, size: int) -> None:
        """Apply copies of entries. Their originals may have been read as well."""
        self.state.move(body.first, body.last, segment, size)
        self._pieces.insert((body.first, body.last, blob))

    def unpacking(self) -> Iterator[None]:
        """Unpack the entries step by step, and release their packed form. Raises ValueError if an
        entry is missing.
        """
        next_index = self.state.compacted_index + len(self._entries) + 1
        for piece in self._pieces.drain():
            first, last, _ = piece
            if first > next_index:
                break
            if last >= next_index:
                with collector_paused(staying=True):
                    self._entries += entries_of(piece, next_index)
                next_index = last + 1
                yield
        if next_index <= self.state.last_index:
            raise ValueError(f"entry {next_index} of group {self.state.name!r} is missing")

    def recovered(self) -> Recovered | None:
        """Return the state for the core, or None if the group has never stored a record. Raises
        ValueError if an entry is missing.
        """
        state = self.state
        if state.snapshot is None:
            return None
        for _ in self.unpacking():
            pass
        return Recovered(
            state.term,
            state.vote,
            state.commit,
            state.snapshot,
            state.compacted_index,
            state.compacted_term,
            tuple(self._entries),
        )


class Replay:
    """Applies the records of all valid segments in order."""

    def __init__(self) -> None:
        self.opening: Opening | None = None  # of the last segment read
        self.groups: dict[int, FoundGroup] = {}

    def take(self, kind: int, payload: bytes, segment: int) -> FoundGroup | None:
        """Apply the next record. Returns the changed group if the kind is `RECORD`. Raises one of
        `NONSENSE` if the content is invalid.
        """
        if kind == _RECORD:
            body, blob = decode_body(payload)
            group = self.groups.get(body.group) or self._group(body)
            group.take(body, blob, segment, len(payload))
            return group
        if kind == RecordKind.COPY:
            body, blob = decode_body(payload)
            self._group(body).take_copy(body, blob, segment, len(payload))
        elif kind == RecordKind.OPENING:
            self._open(decode_opening(payload))
        elif kind == RecordKind.GROUP:
            unpacker = msgpack.Unpacker(max_buffer_size=0)
            unpacker.feed(payload)
            number, name, *identity = unpacker.unpack()
            if number not in self.groups:
                self.groups[number] = FoundGroup(GroupState(number, name))
            state = self.groups[number].state
            state.group_id, state.folder_id, state.established = identity
        elif kind != RecordKind.MARK:
            raise ValueError(f"unknown record kind {kind}")
        return None

    def _group(self, body: RecordPayload) -> FoundGroup:
        group = self.groups.get(body.group)
        if group is None:
            raise ValueError(f"the record refers to an undeclared group, {body.group}")
        return group

    def _open(self, opening: Opening) -> None:
        if self.opening is None:
            states = map(GroupState.of, opening.groups)
            self.groups = {state.number: FoundGroup(state) for state in states}
        self.opening = opening
