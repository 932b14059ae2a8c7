"""Reads the records of a segment in order. Plain code."""

from __future__ import annotations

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
_BYTES_MAX = 1 << 20  # larger: more memory until the entries are unpacked


# Reads many records at a time, as long as the records follow on each other, belong to one group and
# only add entries. Plain code.
#
# Most of a log consists of such records, and a start may read a million. So one loop here does the
# work of `RecordReader`, `decode_body` and `GroupState` without calling them. The loop reports no
# errors: at any other record it ends, and those classes continue.
#
# Together with `Applier.apply_ahead` this saves more than half of the CPU time of a start
# with 1,000,000 entries: 10 s instead of 24 s with 100 entries per record, and 14 s instead of 39 s
# with one (two cores, busy with other work, CPython 3.11).


class RecordSequence(NamedTuple):
    """Consecutive records of one group."""

    blobs: bytes  # the packed entries, as `join_blobs` returns them
    first: int  # index of the first entry
    last: int
    payload: bytes  # of the last record
    offset: int  # its end
    number: int  # its number
    synced: int


def read_run(
    data: bytes, offset: int, segment: int, number: int, group: int, first: int
) -> RecordSequence | None:
    """Return the undamaged records from `offset` on, starting with `number`, that add entries to
    the group from index `first` on. Returns None if the first record is not of this kind.
    """
    blobs: list[bytes] = []
    unpack, add, due = _RECORD.unpack_from, blobs.append, first
    end = min(len(data) - _RECORD.size, offset + _BYTES_MAX)
    record = b""
    while offset <= end:
        (checksum, size, record_number, kind, record_group, truncate_from, record_first, last,
         entries_size, snapshot_size, vote_size) = unpack(data, offset)  # fmt: skip
        if (
            kind != _KIND
            or record_number != number
            or record_group != group
            or record_first != due
            or last < due
            or truncate_from
            or snapshot_size
            or crc32(rest := data[offset + 4 : offset + size], segment) != checksum
        ):
            break
        at = _ENTRIES + vote_size
        add(rest[at : at + entries_size])
        record, due = rest, last + 1
        number += 1
        offset += size
    if not record:
        return None
    _, _, synced = read_position(data, offset - len(record) - 4)
    return RecordSequence(
        join_blobs(blobs), first, due - 1, record[HEADER - 4 :], offset, number - 1, synced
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
        data, segment = self._data, self._segment
        while (fields := read_fields(data, self.offset, segment)) is not None:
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
            self.offset, self.number, self.synced = run.offset, run.number + 1, run.synced
        return run

    def _has_valid_start(self) -> bool:
        preamble = read_preamble(self._data)
        if preamble is not None and preamble[1] == self._segment:
            return True
        cut = len(self._data) < HEADER or self._data[HEADER - 1] == 0
        self.damage = Damage(0, cut, "the file has no valid segment header")
        return False

    def _misplaced(self, number: int) -> None:
        # The segment before may have lost its end in a crash that left this one whole.
        lost = self.offset == HEADER and number > self.number
        reason = f"found record {number}, expected {self.number}"
        self.damage = Damage(self.offset, lost, reason)

    def _end(self) -> None:
        data, offset = self._data, self.offset
        if data.count(0, offset) < len(data) - offset:
            part = torn(data, offset, read_header(data, offset, self._segment))
            reason = "a record is torn" if part else "a record does not match its checksum"
            self.damage = Damage(offset, part, reason)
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
    at = marks.find(MARK, offset // HEADER)
    while at >= 0:
        header = read_header(data, at * HEADER, segment)
        if header is not None:
            synced = max(synced, header.synced)
        at = marks.find(MARK, at + 1)
    return synced
