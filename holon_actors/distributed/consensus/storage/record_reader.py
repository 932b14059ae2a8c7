"""Reads the records of a segment in order, and describes any damage after the last good one. Pure.

`RecordReader` yields one record at a time. `read_run` is a fast path for a *run*: consecutive
records of one group that only add entries.

A *segment* is one file of the log, and a *record* is one write to it. A write is *torn* if a crash
has let only a part of it reach the disk. Each record has a `number`, and its `synced` is the number
of the last record that was durable when it was written.
"""

import struct
from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple
from zlib import crc32

from holon_actors.distributed.consensus.storage.record_format import (
    HEADER,
    MARK,
    RecordKind,
    read_fields,
    read_header,
    read_payload,
    read_position,
    read_preamble,
    torn,
)
from holon_actors.distributed.consensus.wire.packing import join_blobs

# A header and the fixed part of a payload. The fields used here: checksum, size, number, kind,
# group, truncate_from, first, last, sizes of entries, snapshot and vote.
_RECORD = struct.Struct("<I4xIQ10xBx I16xQ16xQQIIHx")
_KIND = int(RecordKind.RECORD)
_ENTRIES = _RECORD.size - 4  # offset of the vote, counted from the end of the checksum
# A run ends after this many bytes, which bounds the memory for entries that are still packed.
_BYTES_MAX = 1 << 20


class RecordSequence(NamedTuple):
    """Consecutive records of one group."""

    blobs: bytes  # the packed entries, as `join_blobs` returns them
    first: int  # index of the first entry
    last: int
    payload: bytes  # of the last record
    offset: int  # the end of the last record
    number: int  # the number of the last record
    synced: int


def read_run(
    data: bytes, offset: int, segment: int, number: int, group: int, first: int
) -> RecordSequence | None:
    """Return the undamaged records from `offset` on, starting with `number`, that add entries to
    the group from index `first` on. Returns None if the first record is not of this kind.

    Most of a log consists of such records, and a start may read a million. So this one loop does
    the work of `RecordReader`, `decode_body` and `GroupState` without calling them. It reports no
    errors: at any other record it ends, and those classes continue.

    Together with `Applier.apply_ahead` this saves more than half of the CPU time of a start with
    1,000,000 entries: 10 s instead of 24 s with 100 entries per record, and 14 s instead of 39 s
    with one (two cores, busy with other work, CPython 3.11).
    """
    blobs: list[bytes] = []
    unpack = _RECORD.unpack_from
    add_blob = blobs.append
    next_index = first
    end = min(len(data) - _RECORD.size, offset + _BYTES_MAX)
    record = b""
    while offset <= end:
        (checksum, size, record_number, kind, record_group, truncate_from, record_first, last,
         entries_size, snapshot_size, vote_size) = unpack(data, offset)  # fmt: skip
        if kind != _KIND or record_number != number or record_group != group:
            break
        if record_first != next_index or last < next_index or truncate_from or snapshot_size:
            break
        after_checksum = data[offset + 4 : offset + size]
        if crc32(after_checksum, segment) != checksum:
            break
        blob_start = _ENTRIES + vote_size
        add_blob(after_checksum[blob_start : blob_start + entries_size])
        record = after_checksum
        next_index = last + 1
        number += 1
        offset += size
    if not record:
        return None
    _, _, synced = read_position(data, offset - len(record) - 4)
    return RecordSequence(
        join_blobs(blobs), first, next_index - 1, record[HEADER - 4 :], offset, number - 1, synced
    )


@dataclass(frozen=True, slots=True)
class Damage:
    """Bytes that are not a valid record, at `offset` or behind it."""

    offset: int
    torn: bool  # a crash may have caused it
    reason: str


class RecordReader:
    """Iterates over the undamaged records of a segment, as kind and payload. A payload may have
    zeros at its end.

    At any time `offset` is the end of the last record, `number` that of the next one, and `synced`
    the last record's. At the end `damage` describes the bytes after the last record, or is None if
    they are all zero. With `number` 0 the first record may have any number.
    """

    def __init__(self, data: bytes, segment: int, number: int = 0) -> None:
        self.offset = HEADER
        self.number = number
        self.synced = 0
        self.damage: Damage | None = None
        self._data = data
        self._segment = segment

    def __iter__(self) -> Iterator[tuple[int, bytes]]:
        if not self._has_valid_start():
            return
        data = self._data
        segment = self._segment
        while True:
            fields = read_fields(data, self.offset, segment)
            if fields is None:
                break
            payload = read_payload(data, self.offset, fields, segment)
            if payload is None:
                break
            _, _, size, number, synced, _, kind, _ = fields
            if number != self.number and self.number:
                self._misplaced(number)
                return
            self.number = number + 1
            self.offset += size
            self.synced = synced
            yield kind, payload
        self._end()

    def run(self, group: int, first: int) -> RecordSequence | None:
        """Read the next records together, as far as each only adds entries to this group
        (`read_run`).
        """
        run = read_run(self._data, self.offset, self._segment, self.number, group, first)
        if run is not None:
            self.offset = run.offset
            self.number = run.number + 1
            self.synced = run.synced
        return run

    def _has_valid_start(self) -> bool:
        preamble = read_preamble(self._data)
        if preamble is not None:
            _, segment = preamble
            if segment == self._segment:
                return True
        is_torn = len(self._data) < HEADER or self._data[HEADER - 1] == 0
        self.damage = Damage(0, is_torn, "the file has no valid segment header")
        return False

    def _misplaced(self, number: int) -> None:
        # The segment before may have lost its end in a crash that left this one whole.
        is_torn = self.offset == HEADER and number > self.number
        reason = f"found record {number}, expected {self.number}"
        self.damage = Damage(self.offset, is_torn, reason)

    def _end(self) -> None:
        """Set `damage` if anything but zeros follows the last good record, or if there is none."""
        data = self._data
        offset = self.offset
        if data.count(0, offset) < len(data) - offset:
            is_torn = torn(data, offset, read_header(data, offset, self._segment))
            reason = "a record is torn" if is_torn else "a record does not match its checksum"
            self.damage = Damage(offset, is_torn, reason)
        elif offset == HEADER:
            self.damage = Damage(HEADER, True, "there is no record")


def offset_of(data: bytes, end: int, record: int) -> int:
    """Return the offset of the first record with at least the number `record`, or `end`. All
    records up to there must be known to be undamaged.
    """
    offset = HEADER
    while offset < end:
        size, number, _ = read_position(data, offset)
        if number >= record:
            break
        offset += size
    return offset


def synced_behind(data: bytes, offset: int, segment: int) -> int:
    """Return the highest `synced` in any header from the offset on, or 0."""
    synced = 0
    marks = data[HEADER - 1 :: HEADER]  # the last byte of every possible header
    position = marks.find(MARK, offset // HEADER)
    while position >= 0:
        header = read_header(data, position * HEADER, segment)
        if header is not None:
            synced = max(synced, header.synced)
        position = marks.find(MARK, position + 1)
    return synced
