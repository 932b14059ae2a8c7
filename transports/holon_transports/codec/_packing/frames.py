"""Unpacks frames into msgpack's objects, without trusting the lengths announced in a frame.

msgpack allocates the list for an array after reading the array's announced length. Arrays of up to
`_UNCHECKED_MAX` elements are therefore unpacked at once. A frame with longer arrays is first
skipped through without creating objects, to check that the announced elements exist.

A *frame* is a piece of received bytes that holds one or more packed objects.
"""

from typing import Any

from msgpack import OutOfData, Unpacker

from holon_transports.codec._packing.marks import mark_of
from holon_transports.codec.limits import Limits
from holon_transports.errors import CodecError
from holon_transports.transport import Buffer

# Longest list that is allocated before its elements are known to exist: 8 KiB, at each of the 1,024
# levels that msgpack follows.
_UNCHECKED_MAX = 1024

# Bytes. msgpack keeps its buffer at the largest size it ever had, so larger frames get an unpacker
# of their own.
_KEPT_MAX = 1024 * 1024

_NIL = b"\xc0"
_INCOMPLETE = "the declared length exceeds the data"


class Unframer:
    """Unpacks frames. A frame is unpacked as a whole, or rejected with `CodecError`."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self._unpacker = self._new_unpacker(_UNCHECKED_MAX)

    def objects(self, frame: Buffer) -> list[Any]:
        """Return the objects in a frame."""
        size = len(frame)
        if size > self._limits.frame_max:
            raise CodecError(f"a frame of {size} bytes: frame_max is {self._limits.frame_max}")
        try:
            return self._objects(frame, size)
        except CodecError:
            raise
        except (ValueError, TypeError, OverflowError, RecursionError) as error:
            raise CodecError(f"not msgpack: {type(error).__name__}: {error}"[:200]) from error

    def _objects(self, frame: Buffer, size: int) -> list[Any]:
        if size <= _UNCHECKED_MAX:  # The frame is too short to hold a longer array.
            return self._unpacked(frame, size)
        try:
            return self._unpacked(frame, size)
        except CodecError:
            raise
        except ValueError:  # An array may be longer than `_UNCHECKED_MAX`.
            self._check_complete(frame, size)
        # The longest array that is allowed: a dict as an array of its keys and values.
        longest = 2 * self._limits.items_max + self._limits.fields_max
        return _unpack_all(self._new_unpacker(longest), frame)

    def _unpacked(self, frame: Buffer, size: int) -> list[Any]:
        unpacker = self._unpacker if size <= _KEPT_MAX else self._new_unpacker(_UNCHECKED_MAX)
        try:
            return _unpack_all(unpacker, frame)
        except BaseException:
            # The old unpacker is left in the middle of an object.
            self._unpacker = self._new_unpacker(_UNCHECKED_MAX)
            raise

    def _check_complete(self, frame: Buffer, size: int) -> None:
        unpacker = self._new_unpacker(_UNCHECKED_MAX)
        unpacker.feed(frame)
        try:
            while unpacker.tell() < size:
                unpacker.skip()
        except OutOfData:
            raise CodecError(_INCOMPLETE) from None

    def _new_unpacker(self, array_max: int) -> Unpacker:
        return Unpacker(
            read_size=min(4096, self._limits.frame_max),
            strict_map_key=False,  # dicts may have keys of all simple types
            ext_hook=mark_of,
            max_buffer_size=self._limits.frame_max + len(_NIL),
            max_array_len=array_max,
            max_map_len=self._limits.items_max,
        )


def _unpack_all(unpacker: Unpacker, frame: Buffer) -> list[Any]:
    end = unpacker.tell() + len(frame)
    unpacker.feed(frame)
    try:
        objects = [unpacker.unpack()]
    except OutOfData:
        raise CodecError(_INCOMPLETE) from None
    if unpacker.tell() == end:  # most frames have a single object
        return objects
    objects.extend(unpacker)
    # An incomplete object stays in the unpacker without an error, and would continue with the next
    # frame. So a nil is fed: it is returned by itself only if the unpacker is empty.
    unpacker.feed(_NIL)
    try:
        if unpacker.unpack() is None:
            return objects
    except OutOfData:
        pass  # the nil has not completed the object
    raise CodecError(_INCOMPLETE)
