"""Encodes and decodes the payloads of records; `record_format.py` frames them. Pure.

A record of a group's core has a `RecordPayload` followed by its packed entries. The first record of
a segment has an `Opening`. Decoding a payload with a correct checksum but an invalid content raises
one of the errors in `NONSENSE`.

A *segment* is one file of the log, and a *record* is one write to it. The *core* is the pure Raft
algorithm. A `Standing` is one group's state without its entries.
"""

import struct
from collections.abc import Callable, Iterable
from functools import partial
from typing import Any, NamedTuple, cast

import msgpack

from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.effects import Record
from holon_actors.distributed.consensus.core.entries import SnapshotMeta

# group, term, commit, truncate_from, compacted index and term, first, last,
# sizes of entries, snapshot and vote, flags
_FIXED = struct.Struct("<IQQQQQQQIIHB")
NONSENSE = (ValueError, TypeError, LookupError, struct.error, msgpack.UnpackException)

_VOTED = 1
_RESET = 2


class RecordPayload(NamedTuple):
    """A `Record` of the core without its entries. For the kind COPY only the group and the range of
    entries are set.
    """

    group: int
    term: int
    vote: str | None
    commit: int
    truncate_from: int  # the first index that the record removes; 0: none
    snapshot: SnapshotMeta | None
    reset: bool
    compacted_index: int
    compacted_term: int
    first: int  # index of the first entry; 0: no entries
    last: int


class Standing(NamedTuple):
    """The state of a group without its entries."""

    number: int
    name: str
    group_id: int
    folder_id: int
    established: dict[str, int]
    term: int
    vote: str | None
    commit: int
    compacted_index: int
    compacted_term: int
    last_index: int
    snapshot: SnapshotMeta | None


class Opening(NamedTuple):
    """The first record of a segment. Together with the entries from segment `head` on it holds the
    whole state of the log.
    """

    owner: str
    head: int  # the first segment with live entries
    head_number: int  # number of that segment's first record
    # How many group numbers have been given out.
    groups_made: int
    groups: tuple[Standing, ...]


# `_body` builds a `RecordPayload` in half the time that calling the class takes.
_body = cast("Callable[[Iterable[object]], RecordPayload]", partial(tuple.__new__, RecordPayload))


def body_of(group: int, record: Record) -> RecordPayload:
    """Return the payload of a group's record."""
    first = last = 0
    if record.entries:
        first = record.entries[0].index
        last = record.entries[-1].index
    return RecordPayload(
        group,
        record.term,
        record.vote,
        record.commit,
        record.truncate_from or 0,
        record.snapshot,
        record.reset,
        record.compacted_index,
        record.compacted_term,
        first,
        last,
    )


def encode_body(body: RecordPayload, entries: bytes) -> tuple[bytes, ...]:
    """Return the encoded parts of a payload."""
    vote = b"" if body.vote is None else body.vote.encode()
    snapshot = b"" if body.snapshot is None else msgpack.packb(_meta_values(body.snapshot))
    flags = 0
    if body.vote is not None:
        flags |= _VOTED
    if body.reset:
        flags |= _RESET
    fixed = _FIXED.pack(
        body.group,
        body.term,
        body.commit,
        body.truncate_from,
        body.compacted_index,
        body.compacted_term,
        body.first,
        body.last,
        len(entries),
        len(snapshot),
        len(vote),
        flags,
    )
    return (fixed, vote, snapshot, entries)


def decode_body(payload: bytes) -> tuple[RecordPayload, bytes]:
    """Return the payload and the packed entries. `payload` may be longer than the encoded data."""
    (group, term, commit, truncate_from, compacted_index, compacted_term, first, last,
     entries_size, snapshot_size, vote_size, flags) = _FIXED.unpack_from(payload)  # fmt: skip
    offset = _FIXED.size
    vote = snapshot = None
    if flags & _VOTED:
        vote = payload[offset : offset + vote_size].decode()
        offset += vote_size
    if snapshot_size:
        snapshot = _meta(msgpack.unpackb(payload[offset : offset + snapshot_size]))
        offset += snapshot_size
    reset = flags & _RESET != 0
    body = _body((group, term, vote, commit, truncate_from, snapshot, reset,
                  compacted_index, compacted_term, first, last))  # fmt: skip
    return body, payload[offset : offset + entries_size]


def encode_opening(opening: Opening) -> bytes:
    """Return the payload of a segment's first record."""
    groups = []
    for group in opening.groups:
        meta = None if group.snapshot is None else _meta_values(group.snapshot)
        groups.append([*group[:-1], meta])
    return msgpack.packb([*opening[:-1], groups])  # type: ignore[no-any-return]


def decode_opening(payload: bytes) -> Opening:
    """Return the decoded opening. `payload` may be longer than the encoded data."""
    unpacker = msgpack.Unpacker(max_buffer_size=0)
    unpacker.feed(payload)
    owner, head, head_number, groups_made, groups = unpacker.unpack()
    return Opening(owner, head, head_number, groups_made, tuple(map(_standing, groups)))


def _standing(values: Any) -> Standing:
    *state, meta = values
    snapshot = None if meta is None else _meta(meta)
    return Standing._make((*state, snapshot))


def _meta_values(meta: SnapshotMeta) -> list[Any]:
    return [meta.index, meta.term, meta.configuration.encode(), meta.size, meta.checksum]


def _meta(values: Any) -> SnapshotMeta:
    index, term, configuration, size, checksum = values
    return SnapshotMeta(index, term, Configuration.decode(configuration), size, checksum)
