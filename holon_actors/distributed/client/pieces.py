"""Cuts input into pieces that are sent one after the other."""

from __future__ import annotations

from collections.abc import Iterator
from math import ceil
from typing import Any

from holon_transports import CodecError
from holon_transports.codec.adapters import check_table

from holon_actors.distributed.packed import Packed, pack, pack_parts, size_of
from holon_actors.distributed.slices import sliced
from holon_actors.distributed.table_slices import library_of

__all__ = ["PIECE_BYTES_MAX", "packed_items", "packed_others", "slice_size", "sliced"]

PIECE_BYTES_MAX = 4 * 2**20
_PIECES = 256  # of a sequence, if it is long enough
_SAMPLE = 16
_TABLE_SAMPLE = 64  # rows
_TABLE_PIECE_BYTES = 2**17  # at least, as encoding a table takes a millisecond however small it is


def slice_size(data: Any, count: int, flow: str = "") -> tuple[int, int]:
    """Return how many elements make a piece, and the size of one in bytes, about. Raises
    `CodecError` for a table with a column that cannot be sent.
    """
    if library_of(data) is not None:
        try:
            return _table_slice_size(data, count)
        except CodecError as error:
            error.add_note(f"input of the tasks of flow {flow!r}")
            raise
    size = getattr(data, "nbytes", None)
    if size is None:
        sample = sliced(data, 0, _SAMPLE)
        try:
            size = size_of(pack(sample, any_class=True)) * count // max(1, len(sample))
        except CodecError:
            size = 0  # whoever sends the data names the element
    element = size // max(1, count)
    most = PIECE_BYTES_MAX // max(1, element)
    return max(1, min(most, ceil(count / _PIECES))), element


def _table_slice_size(table: Any, count: int) -> tuple[int, int]:
    check_table(table)
    rows = min(count, _TABLE_SAMPLE)
    # Each piece repeats the names and types of the columns, and the categories.
    one, sample = (size_of(pack(sliced(table, 0, stop))) for stop in (1, rows))
    row = max(1, (sample - one) // (rows - 1) if rows > 1 else one)
    least = max(_TABLE_PIECE_BYTES, 4 * (one - row)) // row
    return max(1, least, min(PIECE_BYTES_MAX // row, ceil(count / _PIECES))), row


def packed_items(
    items: Any, first: int, flow: str, *, any_class: bool = False
) -> Iterator[tuple[Packed, int]]:
    """Yield the items of a map or a slice, encoded, in as many pieces as their size asks for.
    Raises `CodecError`, which names the task.
    """
    try:
        for packed, count in pack_parts(items, any_class=any_class):
            yield packed, count
            first += count
    except CodecError as error:
        error.add_note(f"input of task {first} of flow {flow!r}")
        raise


def packed_others(others: dict[str, Any], flow: str, *, any_class: bool = False) -> Packed:
    """Encode the parameters that go with each slice. Raises `CodecError`."""
    try:
        return pack(others, any_class=any_class)
    except CodecError as error:
        error.add_note(f"parameters of flow {flow!r} other than the partition: {', '.join(others)}")
        raise
