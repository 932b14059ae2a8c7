"""The fields of the messages between members: how a value is packed, and how it is checked when it
arrives. Readers raise ValueError or TypeError for anything that no member would send.

A field's reader and writer are chosen by its type annotation in `core/messages.py`. All
of them take `blobs`, the cache of packed entries, so that they have one signature.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable
from itertools import chain
from typing import TYPE_CHECKING, Any, TypeAlias

from holon_actors.distributed.consensus.core.configuration import Configuration
from holon_actors.distributed.consensus.core.entries import Entry, SnapshotMeta
from holon_actors.distributed.consensus.wire.packing import MalformedEntries, unpack_entries

if TYPE_CHECKING:
    from holon_actors.distributed.consensus.wire.peer_messages import Blobs


FieldCodec: TypeAlias = "Callable[[Any, Blobs], Any]"

_INT64 = range(2**63)
_NAME_CHARS = 255
_TEXT_CHARS = 1_000


def is_required(field: dataclasses.Field[Any]) -> bool:
    """Return whether a message is incomplete without a field."""
    return field.default is dataclasses.MISSING


def is_large(field: dataclasses.Field[Any]) -> bool:
    """Return whether a field is sent beside the others, which saves copying it."""
    return field.type == bytes | memoryview


def reader_of(field: dataclasses.Field[Any]) -> FieldCodec:
    """Return the function that checks and reads a field."""
    return _name if field.name in ("sender", "to") else _READERS[field.type]


def writer_of(field: dataclasses.Field[Any]) -> FieldCodec | None:
    """Return the function that packs a field, or None if the field is sent as it is."""
    return _WRITERS.get(field.type)


def _int(value: Any, blobs: Blobs) -> int:
    if type(value) is not int or value not in _INT64:
        raise ValueError(f"{value!r:.40} is not a valid integer")
    return value


def _bool(value: Any, blobs: Blobs) -> bool:
    if type(value) is not bool:
        raise ValueError(f"{value!r:.40} is neither true nor false")
    return value


def _text(value: Any, blobs: Blobs) -> str:
    if type(value) is not str or len(value) > _TEXT_CHARS:
        raise ValueError(f"{value!r:.40} is not a string")
    return value


def can_be_name(value: Any) -> bool:
    """Return True if the value is a valid name of a member."""
    return type(value) is str and 0 < len(value) <= _NAME_CHARS


def _name(value: Any, blobs: Blobs) -> str:
    if type(value) is not str or not can_be_name(value):
        raise ValueError(f"{value!r:.40} is not a valid member name")
    return value


def _index_or_none(value: Any, blobs: Blobs) -> int | None:
    return None if value is None else _int(value, blobs)


def _data(value: Any, blobs: Blobs) -> bytes:
    if type(value) is not bytes:
        raise ValueError(f"{value!r:.40} is not bytes")
    return value


def _chunk(value: Any, blobs: Blobs) -> memoryview:
    if type(value) is not memoryview:
        raise ValueError(f"{value!r:.40} is not a snapshot chunk")
    return value


def _write_entries(entries: tuple[Entry, ...], blobs: Blobs) -> bytes:
    return blobs.of(entries)


def _entries(value: Any, blobs: Blobs) -> tuple[Entry, ...]:
    blob = _data(value, blobs)
    if not blob:
        return ()
    try:
        entries = unpack_entries(blob)
    except MalformedEntries as error:
        raise ValueError(str(error)) from error
    blobs.keep(entries, blob)
    return entries


def _write_meta(meta: SnapshotMeta, blobs: Blobs) -> list[Any]:
    if blobs.meta is not None:
        cached_meta, cached_values = blobs.meta
        if cached_meta is meta:
            return cached_values
    values = [meta.index, meta.term, meta.configuration.encode(), meta.size, meta.checksum]
    blobs.meta = meta, values
    return values


def _meta(value: Any, blobs: Blobs) -> SnapshotMeta:
    if blobs.meta is not None:
        cached_meta, cached_values = blobs.meta
        if cached_values == value:
            return cached_meta
    index, term, configuration, size, checksum = value
    meta = SnapshotMeta(
        _int(index, blobs),
        _int(term, blobs),
        Configuration.decode(_data(configuration, blobs)),
        _int(size, blobs),
        _int(checksum, blobs),
    )
    blobs.meta = meta, value
    return meta


def _write_tuples(value: tuple[tuple[Any, ...], ...], blobs: Blobs) -> list[Any]:
    return list(chain.from_iterable(value))


def _tuples(*kinds: FieldCodec) -> Callable[[Any, Blobs], tuple[Any, ...]]:
    """Return the reader of tuples that were sent as one flat list. `kinds` read their columns."""
    width = len(kinds)

    def read(value: Any, blobs: Blobs) -> tuple[Any, ...]:
        if type(value) is not list or len(value) % width:
            raise ValueError(f"{value!r:.40} is not a list of groups of {width} values")
        columns = [[kind(item, blobs) for item in value[i::width]] for i, kind in enumerate(kinds)]
        return tuple(zip(*columns, strict=True))

    return read


_READERS: dict[object, FieldCodec] = {
    int: _int,
    bool: _bool,
    str: _text,
    int | None: _index_or_none,
    bytes: _data,
    bytes | memoryview: _chunk,
    SnapshotMeta: _meta,
    tuple[Entry, ...]: _entries,
    tuple[tuple[int, bytes], ...]: _tuples(_int, _data),
    tuple[tuple[int, int, int], ...]: _tuples(_int, _int, _int),
    tuple[tuple[int, str], ...]: _tuples(_int, _text),
}
_WRITERS: dict[object, FieldCodec] = {
    SnapshotMeta: _write_meta,
    tuple[Entry, ...]: _write_entries,
    tuple[tuple[int, bytes], ...]: _write_tuples,
    tuple[tuple[int, int, int], ...]: _write_tuples,
    tuple[tuple[int, str], ...]: _write_tuples,
}
