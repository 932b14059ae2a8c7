"""Reads the records of a segment in order. Plain code."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass

from holon_actors.distributed.consensus.storage.bulk_read import RecordSequence, read_run
from holon_actors.distributed.consensus.storage.record_format import (
    HEADER,
    MARK,
    read_fields,
    read_header,
    read_payload,
    read_place,
    read_preamble,
    torn,
)

__all__ = ["Damage", "RecordReader", "offset_of", "synced_behind"]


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
        if not self._begins():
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

    def _begins(self) -> bool:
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
        size, number, _ = read_place(data, offset)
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
