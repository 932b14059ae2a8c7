"""The format of records in a segment. Pure.

A segment starts with a preamble of 32 bytes: a magic word, the version of the format, the segment's
number and a checksum. It must stay as it is in later formats, so that this version can detect that
it does not know them. Records follow, each at a multiple of 32 bytes:

    checksum of the rest of the record, checksum of the rest of the header, size, number, synced,
    blanks, kind, 0xA7
    payload, zeros up to the end mark, end mark of four bytes

The first checksum is enough for an undamaged record, so a start checks only one per record. The
second one shows where a damaged record should have ended.

`number` is the previous record's plus one, across segments. `synced` is the number of the last
record known to be durable when this one was written. Damage up to there has hit durable data;
damage after it may be what a crash has left of a write.

After a crash only some sectors of a write may have reached the disk; the others still have their
old zeros. No header and no record ends in a zero, and `blanks` counts the sectors of a record that
contain only zeros by nature. So damage can be distinguished from a torn write even in the last
record.

A *segment* is one file of the log. A write is *torn* if a crash has let only a part of it reach the
disk.
"""

import struct
from collections.abc import Sequence
from enum import IntEnum
from typing import NamedTuple
from zlib import crc32

VERSION = 5  # `format_numbers.py` says how to number the next format.
GRAIN = 32  # The size of every record is a multiple of this.
HEADER = 32  # the size of a record's header, and of a segment's preamble

_WORD = b"HOLON RAFT LOG\n"
_PREAMBLE = struct.Struct("<15sIQ")
_CHECKSUM = struct.Struct("<I")
_FIELDS = struct.Struct("<IQQHBB")  # the header without its two checksums
_HEADER = struct.Struct("<IIIQQHBB")
MARK = 0xA7
_END = b"\xa5\x5a\xa5\x5a"
_SECTOR = 512
_BLANK = bytes(_SECTOR)
_BLANKS_MAX = 0xFFFF  # The field has 16 bits, so this value stands for any larger count too.


class RecordKind(IntEnum):
    """The kinds of records."""

    OPENING = 1  # the first record of a segment: the log's owner, and the state of all groups
    GROUP = 2  # a group's number in this log, its name, its id, and the directory ids
    RECORD = 3  # a record of one group's core
    COPY = 4  # copies of a group's entries from a segment to be deleted
    MARK = 5  # no content: shows that all records before it are durable


class RecordHeader(NamedTuple):
    """The header of a record."""

    checksum: int  # of the rest of the record
    header_checksum: int  # of the rest of the header
    size: int  # of the whole record, in bytes
    number: int
    synced: int
    blanks: int
    kind: int
    mark: int


def encode_preamble(segment: int) -> bytes:
    """Return the first bytes of a segment's file."""
    preamble = _PREAMBLE.pack(_WORD, VERSION, segment)
    return preamble + _CHECKSUM.pack(crc32(preamble)) + bytes([MARK])


def read_preamble(data: bytes) -> tuple[int, int] | None:
    """Return the version and the segment's number, or None if the bytes are no preamble."""
    preamble = data[: _PREAMBLE.size]
    if data[_PREAMBLE.size : HEADER] != _CHECKSUM.pack(crc32(preamble)) + bytes([MARK]):
        return None
    word, version, segment = _PREAMBLE.unpack(preamble)
    return (version, segment) if word == _WORD else None


def record_size(payload: int) -> int:
    """Return the size of a record with `payload` bytes of payload."""
    return -(-(HEADER + payload + len(_END)) // GRAIN) * GRAIN


def encode_record(
    kind: RecordKind, number: int, synced: int, parts: Sequence[bytes], segment: int, offset: int
) -> bytes:
    """Return the bytes of a record for an offset in a segment."""
    payload = sum(map(len, parts))
    size = record_size(payload)
    tail = bytes(size - HEADER - payload - len(_END)) + _END
    body = b"".join((*parts, tail))
    blanks = min(_blank_sectors(body, offset + HEADER), _BLANKS_MAX)
    fields = _FIELDS.pack(size, number, synced, blanks, kind, MARK)
    fields = _CHECKSUM.pack(crc32(fields, segment)) + fields
    checksum = crc32(body, crc32(fields, segment))
    return b"".join((_CHECKSUM.pack(checksum), fields, body))


def read_fields(data: bytes, offset: int, segment: int) -> tuple[int, ...] | None:
    """Return the fields of the header at an offset, or None if it is missing or damaged."""
    if offset + HEADER > len(data):
        return None
    fields = _HEADER.unpack_from(data, offset)
    _, header_checksum, size, _, _, _, _, mark = fields
    if mark != MARK or size % GRAIN:
        return None
    if header_checksum != crc32(data[offset + 8 : offset + HEADER], segment):
        return None
    return fields


def read_header(data: bytes, offset: int, segment: int) -> RecordHeader | None:
    """Return the header at an offset, or None if it is missing or damaged."""
    fields = read_fields(data, offset, segment)
    return None if fields is None else RecordHeader._make(fields)


def read_position(data: bytes, offset: int) -> tuple[int, int, int]:
    """Return size, number and `synced` of a record that is known to be undamaged."""
    return _HEADER.unpack_from(data, offset)[2:5]


def read_payload(data: bytes, offset: int, header: Sequence[int], segment: int) -> bytes | None:
    """Return the payload of a record with the zeros after it, or None if it is damaged
    or cut off.
    """
    checksum, _, size = header[:3]
    end = offset + size
    if len(data) < end:
        return None
    if crc32(data[offset + 4 : end], segment) != checksum:
        return None
    return data[offset + HEADER : end]


def torn(data: bytes, offset: int, header: RecordHeader | None) -> bool:
    """True if a bad record may be the rest of a write that was interrupted by a crash."""
    size = HEADER if header is None else header.size
    end = offset + size
    if len(data) < end or data[end - 1] == 0:
        return True
    if header is None:
        return False
    if header.blanks == _BLANKS_MAX:
        return True
    return _blank_sectors(data[offset + HEADER : end], offset + HEADER) > header.blanks


def _blank_sectors(data: bytes, offset: int) -> int:
    """Count the whole disk sectors that contain only zeros."""
    if _BLANK not in data:
        return 0
    first = -offset % _SECTOR
    starts = range(first, len(data) - _SECTOR + 1, _SECTOR)
    return sum(data[start : start + _SECTOR] == _BLANK for start in starts)
