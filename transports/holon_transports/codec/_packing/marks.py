"""The *marks* by which the codec packs types that msgpack lacks, such as tuples and dates.

A value of a type that msgpack does not have is packed as an array whose first element is a mark: an
extension type without content, with one code per kind of value. No value can itself be packed as a
mark, so an array without one is a list. At the top of a frame, a map defines a message class, and
an array is an item.

For example, `(1, 2)` is packed as `[PACKED[Code.TUPLE], 1, 2]`. An *item* is one packed value, with
the id of its class.
"""

from enum import IntEnum
from typing import Any

from msgpack import ExtType

from holon_transports.errors import CodecError

# The first bytes of a single packed value that defines no class: an array of two items, of which
# the first is the class id 0.
CLASSLESS = b"\x92\x00"


class Code(IntEnum):
    """The kind of value that an array with a mark stands for. Part of the wire protocol."""

    MESSAGE = 1  # class id, fields
    TUPLE = 2  # elements
    SET = 3
    FROZENSET = 4
    DICT = 5  # key, value, key, value; for dicts with keys that are not simple
    INT = 6  # beyond 64 bits: two's complement, big-endian
    BYTES = 7  # index of a buffer
    BYTEARRAY = 8  # content, or index of a buffer
    MEMORYVIEW = 9
    ARRAY = 10  # numpy: dtype, order, shape, content or index of a buffer
    SCALAR = 11  # numpy: dtype, content
    DATETIME = 12  # text without zone, zone, fold
    DATE = 13
    TIME = 14
    TIMEDELTA = 15  # days, seconds, microseconds
    UUID = 16
    DECIMAL = 17
    REFERENCE = 18  # text


class Mark:
    """A received mark."""

    __slots__ = ("code",)

    def __init__(self, code: Code) -> None:
        self.code = code


PACKED = {code: ExtType(code, b"") for code in Code}
PACKED_MESSAGE = PACKED[Code.MESSAGE]  # Looking it up for each struct is a measurable cost.
_MARKS = {int(code): Mark(code) for code in Code}
MESSAGE_MARK = _MARKS[Code.MESSAGE]
# Lifting an object with one of these marks leaves it unchanged, and runs no code of the user's.
SCALAR_CODES = frozenset(
    {Code.DATETIME, Code.DATE, Code.TIME, Code.TIMEDELTA, Code.UUID, Code.DECIMAL}
)


def mark_of(code: int, data: bytes) -> Any:
    """Return the mark for a received extension type. Raises `CodecError` for any other."""
    mark = _MARKS.get(code)
    if mark is None or data:
        raise CodecError(f"extension type {code} with {len(data)} bytes is not known here")
    return mark
