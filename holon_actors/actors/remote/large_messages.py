"""The size limits of messages, and the parts in which a large packet is sent.

A packet of a gigabyte would hold up acknowledgements and heartbeats, and could only be resent as a
whole. A peer with the capability PARTS gets its frames, the body and then the buffers, in packets
of moderate size. Each has a single PART envelope, and whole frames or pieces as its buffers. The
parts of a packet follow each other without other packets in between.

No size is announced, so the receiver's memory grows only with the bytes that have arrived. Pure.
"""

from __future__ import annotations

import io
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from functools import lru_cache
from typing import Any, Final

from holon_transports.codec import Limits
from holon_transports.transport import Buffer

from holon_actors.actors.remote import envelopes
from holon_actors.actors.remote._windows import PendingPacket
from holon_actors.actors.remote.errors import RemoteProtocolError
from holon_actors.actors.remote.settings import LinkSettings

# What a part reports of its last piece: its frame is complete, or continues in the next part. Such
# a frame is joined to the type that its value needs, which saves a copy: `bytes`, or a writable
# view.
COMPLETE: Final = 0
MORE_BYTES: Final = 1
MORE_VIEW: Final = 2

_MIB = 2**20


def _limits(size: int, buffers: int) -> Limits:
    return Limits(
        size_max=size, frame_max=size, buffer_max=size, buffers_max=buffers, items_max=2**28
    )


# Of an input or a result: 2 GiB, and its encoding. Every buffer has at least 16 KiB.
VALUE_LIMITS = _limits(2_064 * _MIB, 2**17)
# Of a message, which has such a value and other fields.
MESSAGE_LIMITS = _limits(2_112 * _MIB, 2**18)
# Of a message to a peer without PARTS. It could not pass on more than 512 MiB.
UNSPLIT_LIMITS = Limits(buffers_max=900, buffer_max=256 * _MIB, size_max=512 * _MIB)

_PART_MAX = 4 * _MIB
_FRAMES_MAX = 1_000  # of one packet, which transports limit
# Space for the smaller messages that precede a message in its packet.
_OTHERS_BYTES = 64 * _MIB


@lru_cache
def received_limits(limits: Limits) -> Limits:
    """Return the limits of a packet whose messages each have `limits`."""
    return replace(
        limits,
        frame_max=limits.frame_max + _OTHERS_BYTES,
        size_max=limits.size_max + _OTHERS_BYTES,
        buffers_max=limits.buffers_max + _FRAMES_MAX,
    )


def _part_bytes(settings: LinkSettings) -> int:
    return min(64 * settings.packet_bytes, _PART_MAX)


def needs_parts(parcel: PendingPacket, settings: LinkSettings) -> bool:
    """Return whether a packet is too large to be sent whole. A little more than a part is not."""
    return parcel.size > _part_bytes(settings) * 9 // 8 or len(parcel.buffers) > _FRAMES_MAX


def objection_unsplit(parcel: PendingPacket) -> str | None:
    """Return why a peer without PARTS would reject a packet that was not sent yet, or None."""
    limits = UNSPLIT_LIMITS
    for size, most, unit in (
        (sum(map(len, parcel.parts)), limits.frame_max, "bytes"),
        (max(map(len, parcel.buffers), default=0), limits.buffer_max, "bytes"),
        (len(parcel.buffers), _FRAMES_MAX, "buffers"),
    ):
        if size > most:
            return (
                f"a message of {size} {unit}: the peer runs an older release, with at most {most}"
            )
    return None


def split(
    parcel: PendingPacket, settings: LinkSettings, pack: Callable[[tuple[Any, ...], None], bytes]
) -> list[PendingPacket]:
    """Return the parts of a packet that was not sent yet. `pack` encodes an envelope.

    The last part is `parcel` itself, which keeps the messages: they have arrived when it has.
    """
    *before, large = parcel.parts  # the message that has filled the packet is not copied
    frames = [(large, True), *((buffer, True) for buffer in parcel.buffers)]
    if before:
        frames.insert(0, (b"".join(before), False))
    *groups, (last, _) = _grouped(frames, _part_bytes(settings))
    parts = []
    for pieces, ending in groups:
        envelope = pack((envelopes.PART, ending, False), None)
        part = PendingPacket([envelope], pieces, sum(map(len, pieces)), 0, ())
        part.own_size = min(part.size, parcel.own_size)
        parcel.size -= part.size
        parcel.own_size -= part.own_size
        parts.append(part)
    parcel.parts, parcel.buffers = [pack((envelopes.PART, COMPLETE, True), None)], last
    return [*parts, parcel]


def _grouped(
    frames: Sequence[tuple[Buffer, bool]], most: int
) -> Iterator[tuple[list[Buffer], int]]:
    """Yield the pieces of each part, and the ending of the last one. The others end their
    frames.
    """
    pieces: list[Buffer] = []
    size = 0
    for content, ends_frame in frames:
        if pieces and (size + len(content) > most or len(pieces) >= _FRAMES_MAX):
            yield pieces, COMPLETE
            pieces, size = [], 0
        rest = memoryview(content)
        while len(rest) > most:
            yield [rest[:most]], MORE_BYTES if type(content) is bytes else MORE_VIEW
            rest = rest[most:]
        pieces.append(rest)
        size += len(rest)
        if not ends_frame:
            yield pieces, MORE_BYTES
            pieces, size = [], 0
    yield pieces, COMPLETE


@dataclass(slots=True, eq=False, repr=False)
class Assembly:
    """Joins the parts that a peer sends. `limits` are those of `received_limits`."""

    _limits: Limits
    _frames: list[Buffer] = field(default_factory=list)
    _size: int = 0
    _unfinished: io.BytesIO | None = None  # it grows in place, and is not copied at the end
    _ending: int = COMPLETE  # of the last part

    def add(self, pieces: Sequence[Buffer], ending: int, is_last: bool) -> list[Buffer] | None:
        """Take in a part. Returns the body and the buffers after the last part, else None. Raises
        `RemoteProtocolError`.
        """
        limits = self._limits
        if not pieces or (is_last and ending != COMPLETE):
            raise RemoteProtocolError("an incomplete part of a message")
        self._size += sum(map(len, pieces))
        if self._size > limits.size_max or len(self._frames) > limits.buffers_max:
            raise RemoteProtocolError(
                f"a message of more than {limits.size_max} bytes or {limits.buffers_max} buffers"
            )
        for piece in pieces[:-1]:
            self._finish(piece)
        if ending == COMPLETE:
            self._finish(pieces[-1])
        else:
            self._unfinished = self._unfinished or io.BytesIO()
            self._unfinished.write(pieces[-1])
        self._ending = ending
        if not is_last:
            return None
        frames, self._frames, self._size = self._frames, [], 0
        return frames

    def _finish(self, piece: Buffer) -> None:
        joined, self._unfinished = self._unfinished, None
        if joined is not None:
            joined.write(piece)
            piece = joined.getvalue() if self._ending == MORE_BYTES else joined.getbuffer()
        self._frames.append(piece)

    def clear(self) -> None:
        """Free an unfinished message, as its session is over."""
        self._frames, self._size, self._unfinished = [], 0, None
