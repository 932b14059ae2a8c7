"""Values that were encoded where they came from, and are decoded where they are used.

A coordinator passes on inputs and results without reading them. So it needs none of the classes in
them, and a value that cannot be serialized fails where it was made.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from pickle import PickleBuffer
from typing import Any

from holon_transports import CodecError
from holon_transports.codec import Decoder, Encoder

from holon_actors.actors import message
from holon_actors.actors.remote.large_messages import UNSPLIT_LIMITS, VALUE_LIMITS
from holon_actors.distributed.slices import sliced

PART_BYTES = 16 * 2**20

# Nodes of older releases take few buffers with a message. A value that is small enough for them
# has the others in its content.
FEW_BUFFERS = replace(VALUE_LIMITS, buffers_max=UNSPLIT_LIMITS.buffers_max - 100)
_FEW_BUFFERS_BYTES = 128 * 2**20

# Making an encoder or a decoder takes longer than a small value does. One that has seen no message
# class is as good as new, and is kept here while no thread uses it.
_encoders: list[Encoder] = []
_decoders: list[Decoder] = []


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


def pack(value: Any, *, any_class: bool = False) -> Packed:
    """Encode a value. Raises `CodecError`. Do not change its arrays afterwards, or see
    `detached`. `any_class` is for the input of a flow whose hints only the workers know.
    """
    try:
        encoder = _encoders.pop()
    except IndexError:
        encoder = Encoder(VALUE_LIMITS)
    encoder.role = "input" if any_class else "value"
    content = encoder.pack((), value)
    buffers = encoder.take() or None
    if not encoder.classes:
        _encoders.append(encoder)
    packed = Packed(content, buffers)
    if buffers and len(buffers) > FEW_BUFFERS.buffers_max and size_of(packed) < _FEW_BUFFERS_BYTES:
        encoder = Encoder(FEW_BUFFERS)
        encoder.role = "input" if any_class else "value"
        return Packed(encoder.pack((), value), encoder.buffers)
    return packed


def detached(packed: Packed) -> Packed:
    """Return the same value with copies of the buffers that belong to the caller's arrays."""
    buffers = packed.buffers
    if not buffers:
        return packed
    return Packed(
        packed.content, [each if type(each) is bytes else bytes(each) for each in buffers]
    )


def owned(packed: Packed) -> Packed:
    """Return the same value, to be unpacked once and without a copy of its arrays. Nobody else may
    have its buffers: see `sends_copies`.
    """
    buffers = packed.buffers
    return Packed(packed.content, list(map(_writable, buffers))) if buffers else packed


def _writable(buffer: Any) -> Any:
    if type(buffer) is not memoryview:
        return buffer
    whole = memoryview(buffer.obj)
    return whole.cast("B") if whole.nbytes == buffer.nbytes and not whole.readonly else buffer


def pack_parts(items: Any, *, any_class: bool = False) -> Iterator[tuple[Packed, int]]:
    """Yield items of a list or a slice in a row, encoded, with their number. A part has at most
    `PART_BYTES`, unless it is a single item. Raises `CodecError` for the item after those that were
    yielded.
    """
    count = len(items)  # it may be an array
    if count <= 1:
        if count:
            yield pack(items, any_class=any_class), 1
        return
    # Encoding copies strings, so large ones are not first encoded all together.
    size = len(items[0]) * count if type(items) is list and type(items[0]) is str else 0
    if size <= PART_BYTES:
        try:
            packed = pack(items, any_class=any_class)
        except CodecError:
            size = 0
        else:
            size = size_of(packed)
            if size <= PART_BYTES:
                yield packed, count
                return
            del packed
    step = max(1, count * PART_BYTES // size * 15 // 16 if size else count // 2)
    step = min(step, (count + 1) // 2)  # few rounds also if one item has most of the size
    for first in range(0, count, step):
        yield from pack_parts(sliced(items, first, min(first + step, count)), any_class=any_class)


def unpack(packed: Packed, *, at_worker: bool = False) -> Any:
    """Return the value. Raises `CodecError`. It may have the classes of the inputs that this
    process has sent, except `at_worker`, where it is not the reply to one.
    """
    try:
        decoder = _decoders.pop()
    except IndexError:
        decoder = Decoder(VALUE_LIMITS)
    decoder.role = "value" if at_worker else "result"
    (item,) = decoder.items(packed.content)
    value = decoder.value(item[0], item[1], packed.buffers or ())
    if not decoder.classes:
        _decoders.append(decoder)
    return value


def size_of(packed: Packed) -> int:
    """Return the size in bytes."""
    size = len(packed.content)
    for buffer in packed.buffers or ():
        size += memoryview(buffer).nbytes
    return size
