"""Values that were encoded where they came from, and are decoded where they are used.

A coordinator passes on inputs and results without reading them. So it needs none of the classes in
them, and a value that cannot travel is noticed where it was made.
"""

from __future__ import annotations

from collections.abc import Iterator
from pickle import PickleBuffer
from typing import Any

from holon_transports import CodecError
from holon_transports.codec import Decoder, Encoder, Limits

from holon_actors.actors import message

__all__ = ["Packed", "pack", "pack_parts", "size_of", "unpack"]

# An encoded value is a buffer of a link, which takes no more than 256 MiB. Results of slices may
# have many more elements than what people send by hand.
_LIMITS = Limits(frame_max=128 * 2**20, buffer_max=256 * 2**20, items_max=64 * 2**20)


@message(name="holon.work.Packed")
class Packed:
    """An encoded value. Large arrays and bytes are buffers of their own, which are not copied."""

    content: bytes
    buffers: list[Any] | None = None

    def __reduce_ex__(self, protocol: Any) -> tuple[Any, ...]:
        # The object stores of clusters pickle values, and take such buffers without copying them.
        buffers = self.buffers
        if buffers is not None:
            carried: Any = PickleBuffer if protocol >= 5 else bytes
            buffers = [carried(buffer) for buffer in buffers]
        return Packed, (self.content, buffers)


def pack(value: Any) -> Packed:
    """Encode a value. Raises `CodecError`. Do not change its arrays afterwards."""
    encoder = Encoder(_LIMITS)
    content = encoder.pack((), value)
    return Packed(content, encoder.buffers or None)


def pack_parts(items: Any) -> Iterator[tuple[Packed, int]]:
    """Yield items of a list or a slice in a row, encoded, with their number: all of them, or fewer
    if they are too large together. Raises `CodecError` for the item after those that were yielded.
    """
    if not len(items):  # it may be an array
        return
    try:
        packed = pack(items)
    except CodecError:
        if len(items) == 1:
            raise
    else:
        yield packed, len(items)
        return
    half = len(items) // 2
    yield from pack_parts(items[:half])
    yield from pack_parts(items[half:])


def unpack(packed: Packed) -> Any:
    """Return the value. Raises `CodecError`."""
    decoder = Decoder(_LIMITS)
    (item,) = decoder.items(packed.content)
    return decoder.value(item[0], item[1], packed.buffers or ())


def size_of(packed: Packed) -> int:
    """Return the size in bytes."""
    buffers = packed.buffers or ()
    return len(packed.content) + sum(memoryview(buffer).nbytes for buffer in buffers)
