"""Packs entries as bytes, in the same format for messages and for records of the log.

A blob is one msgpack array: the first index, and for each run of entries with equal term and kind
the term, the kind and the list of their data. Most blobs are one run, so an entry costs little to
pack and to read. Blobs also come from other nodes, so reading checks all of a blob.
"""

import struct
from collections.abc import Sequence
from functools import partial
from itertools import accumulate, chain, groupby, repeat
from operator import itemgetter
from typing import Any

import msgpack

from holon_actors.distributed.consensus.core.entries import Entry, EntryKind
from holon_actors.distributed.consensus.errors import RaftError
from holon_actors.util.wire_names import wire_named

_ARRAY = struct.Struct(">BI")  # the head of a msgpack array: its type and length
_RUN = 3  # the values for each run: term, kind and data
_LARGEST = 2**63 - 1
_KINDS = frozenset(map(int, EntryKind))
_kind = itemgetter(2)
_data = itemgetter(3)
_run = itemgetter(1, 2)
# `_entry` builds an `Entry` in half the time that calling the class takes.
_entry = partial(tuple.__new__, Entry)


@wire_named("holon_actors.distributed.consensus.wire.packing.MalformedEntries")
class MalformedEntries(RaftError, ValueError):
    """Bytes that are not entries. Drop the message or record, and distrust the sender."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"malformed log entries: {reason}")
        self.reason = reason


def pack_entries(entries: Sequence[Entry]) -> bytes:
    """Pack entries with consecutive indexes as one blob."""
    if not entries:
        return msgpack.packb([])  # type: ignore[no-any-return]
    first = entries[0]
    last = entries[-1]
    assert last.index - first.index == len(entries) - 1, f"a gap in {first.index}..{last.index}"
    blob: list[Any] = [first.index]
    if first.term == last.term and not any(map(_kind, entries)):
        # Most blobs are one run of commands, whose kind is 0.
        blob += (first.term, 0, list(map(_data, entries)))
    else:
        for (term, kind), run in groupby(entries, _run):
            blob += (term, int(kind), list(map(_data, run)))
    return msgpack.packb(blob)  # type: ignore[no-any-return]


def join_blobs(blobs: Sequence[bytes]) -> bytes:
    """Join blobs with consecutive entries, for `unpack_joined`."""
    return b"".join((_ARRAY.pack(0xDD, len(blobs)), *blobs))


def unpack_entries(blob: bytes | memoryview) -> tuple[Entry, ...]:
    """Return the entries of a blob. Raises `MalformedEntries` if any part of it is invalid."""
    return tuple(_unpacked(_values(blob)))


def unpack_joined(blobs: bytes) -> list[Entry]:
    """Return the entries of joined blobs, or of a single blob. Raises `MalformedEntries`."""
    values = _values(blobs)
    if not values or type(values[0]) is not list:
        return _unpacked(values)
    entries: list[Entry] = []
    for blob in _merged(values):
        if entries and blob[:1] != [entries[-1].index + 1]:
            raise MalformedEntries(f"index {blob[:1]} does not follow {entries[-1].index}")
        entries += _unpacked(blob)
    return entries


def _values(blob: bytes | memoryview) -> list[Any]:
    try:
        values = msgpack.unpackb(blob)
    except (ValueError, msgpack.UnpackException) as error:
        raise MalformedEntries(str(error) or type(error).__name__) from error
    if type(values) is not list:
        raise MalformedEntries("expected an index followed by runs of entries")
    return values


def _merged(blobs: list[Any]) -> list[Any]:
    """Merge the blobs into one if each is a single run of the same term and kind, as most are.

    Otherwise return them as they are. The tests use `map` and sets instead of loops, because the
    start of a member passes up to a million blobs through them.
    """
    if {*map(type, blobs)} != {list} or {*map(len, blobs)} != {1 + _RUN}:
        return blobs
    firsts, terms, kinds, datas = zip(*blobs, strict=True)
    if terms.count(terms[0]) != len(blobs) or kinds.count(kinds[0]) != len(blobs):
        return blobs
    if {*map(type, datas)} != {list} or type(firsts[0]) is not int:
        return blobs
    firsts_without_gaps = tuple(accumulate(map(len, datas[:-1]), initial=firsts[0]))
    if firsts != firsts_without_gaps:
        return blobs
    return [[firsts[0], terms[0], kinds[0], [*chain.from_iterable(datas)]]]


def _unpacked(values: list[Any]) -> list[Entry]:
    entries: list[Entry] = []
    if not values:
        return entries
    if type(values) is not list or len(values) == 1 or len(values) % _RUN != 1:
        raise MalformedEntries("expected an index followed by runs of entries")
    index = values[0]
    term_before = 0
    _check_number(index, "index", 1)
    for start in range(1, len(values), _RUN):
        term, kind, data = values[start : start + _RUN]
        _check_number(term, "term", term_before)
        _check_run(kind, data)
        if len(data) == 1:  # common: from clients that send one command at a time
            entries.append(_entry((index, term, kind, data[0])))
        else:
            run = zip(range(index, index + len(data)), repeat(term), repeat(kind), data)
            entries += map(_entry, run)
        index = index + len(data)
        term_before = term
    return entries


def _check_number(value: object, name: str, least: int) -> None:
    if type(value) is not int or not least <= value <= _LARGEST:
        raise MalformedEntries(f"{name} {value!r} is not an integer of at least {least}")


def _check_run(kind: object, data: object) -> None:
    if type(kind) is not int or kind not in _KINDS:
        raise MalformedEntries(f"unknown entry kind {kind!r}")
    if type(data) is not list or not data or [*map(type, data)].count(bytes) != len(data):
        raise MalformedEntries("the data is not a list of bytes")
