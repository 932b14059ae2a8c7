"""Names, lists and reads the *segments*, which are the files of the log.

`peek` reads only the first record of a segment. Recovery uses it to check the owner and the format,
and to find where the log starts.
"""

import re
from collections.abc import Iterator

from holon_actors.distributed.consensus.storage import record_payloads
from holon_actors.distributed.consensus.storage.errors import (
    FolderMismatch,
    LogCorrupted,
    NewerFormat,
)
from holon_actors.distributed.consensus.storage.record_format import (
    HEADER,
    VERSION,
    RecordHeader,
    read_header,
    read_payload,
    read_preamble,
)
from holon_actors.distributed.consensus.storage.record_reader import RecordReader
from holon_actors.storage import Disk, File

_BLOCK = 256 << 10
_NAME = re.compile(r"log-(?P<number>\d{10})")


def segment_name(segment: int) -> str:
    """Return the name of a segment's file."""
    return f"log-{segment:010}"


def segment_numbers(disk: Disk) -> list[int]:
    """Return the numbers of all segments in a directory, sorted."""
    matches = map(_NAME.fullmatch, disk.names())
    return sorted(int(match["number"]) for match in matches if match)


def read_segment(disk: Disk, segment: int) -> bytes:
    """Return the whole content of a segment."""
    file = disk.open(segment_name(segment))
    try:
        return file.read(0, file.size)
    finally:
        file.close()


def read_records(file: File, segment: int) -> Iterator[tuple[RecordHeader, bytes]]:
    """Iterate over the records of a segment that was undamaged before, reading it in blocks.

    Raises `LogCorrupted` if it has been damaged since.
    """
    offset = HEADER
    block_start = 0
    block = file.read(0, _BLOCK)
    while offset < file.size:
        if offset + HEADER > block_start + len(block):
            block_start = offset
            block = file.read(offset, _BLOCK)
        header = read_header(block, offset - block_start, segment)
        if header is not None and offset + header.size > block_start + len(block):
            block_start = offset
            block = file.read(offset, max(_BLOCK, header.size))
        payload = (
            None if header is None else read_payload(block, offset - block_start, header, segment)
        )
        if header is None or payload is None:
            raise LogCorrupted(file.name, offset, "a record has changed since it was written")
        yield header, payload
        offset += header.size


def peek(disk: Disk, segment: int, owner: str) -> record_payloads.Opening | None:
    """Return the first record of a segment, or None if it is damaged. Raises `FolderMismatch`."""
    file = disk.open(segment_name(segment))
    try:
        head = file.read(0, 2 * HEADER)
        _check_version(file.name, head)
        header = read_header(head, HEADER, segment)
        data = b"" if header is None else head + file.read(2 * HEADER, header.size - HEADER)
    finally:
        file.close()
    for _, payload in RecordReader(data, segment):
        try:
            opening = record_payloads.decode_opening(payload)
        except record_payloads.NONSENSE:
            return None
        if opening.owner != owner:
            raise FolderMismatch(segment_name(segment), "member", opening.owner, owner)
        return opening
    return None


def _check_version(name: str, head: bytes) -> None:
    preamble = read_preamble(head)
    if preamble is None:
        return
    version, _ = preamble
    if version > VERSION:
        raise NewerFormat(version, VERSION, name)
    if version != VERSION:
        raise FolderMismatch(name, "version", version, VERSION)
