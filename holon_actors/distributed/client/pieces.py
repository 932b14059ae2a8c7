"""Cuts input into pieces that are sent one after the other."""

from __future__ import annotations

from collections.abc import Iterator
from math import ceil
from typing import Any

from holon_transports import CodecError

from holon_actors.distributed.packed import Packed, pack, pack_parts, size_of
from holon_actors.distributed.slices import sliced

__all__ = ["PIECE_BYTES_MAX", "packed_items", "packed_others", "slice_size", "sliced"]

PIECE_BYTES_MAX = 4 * 2**20
_PIECES = 256  # of a sequence, if it is long enough
_SAMPLE = 16


def slice_size(data: Any, count: int) -> tuple[int, int]:
    """Return how many elements make a piece, and the size of one in bytes, about."""
    size = getattr(data, "nbytes", None)
    if size is None:
        sample = sliced(data, 0, _SAMPLE)
        try:
            size = size_of(pack(sample)) * count // max(1, len(sample))
        except CodecError:
            size = 0  # whoever sends the data names the element
    element = size // max(1, count)
    most = PIECE_BYTES_MAX // max(1, element)
    return max(1, min(most, ceil(count / _PIECES))), element


def packed_items(items: Any, first: int, flow: str) -> Iterator[tuple[Packed, int]]:
    """Yield the items of a map or a slice, encoded, in as many pieces as their size asks for.
    Raises `CodecError`, which names the task.
    """
    try:
        for packed, count in pack_parts(items):
            yield packed, count
            first += count
    except CodecError as error:
        error.add_note(f"input of task {first} of flow {flow!r}")
        raise


def packed_others(others: dict[str, Any], flow: str) -> Packed:
    """Encode the parameters that go with each slice. Raises `CodecError`."""
    try:
        return pack(others)
    except CodecError as error:
        error.add_note(f"parameters of flow {flow!r} other than the partition: {', '.join(others)}")
        raise
