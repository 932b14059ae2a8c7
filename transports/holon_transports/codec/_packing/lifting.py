"""*Lifts* the objects that msgpack has unpacked: turns them back into the values that were sent.

This is the reverse of `lowering`. A value of a type that msgpack lacks arrives as an array, here
called `parts`, whose first element is a *mark* that names the type. For example, the tuple `(1, 2)`
arrives as `[mark of TUPLE, 1, 2]`.

Received bytes may hold anything. Every function here either returns the value or raises
`CodecError`, `ValueError`, `TypeError` or `OverflowError`; the decoder turns all of them into
`CodecError`.
"""

from __future__ import annotations

import datetime as dt
import decimal
import uuid
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_transports.codec._packing import arrays, zones
from holon_transports.codec._packing.marks import Code
from holon_transports.errors import CodecError

if TYPE_CHECKING:
    from holon_transports.codec.decoder import Decoder


# A lifter takes the decoder, an array that starts with its mark, and the number of levels that the
# value may have.
Lifter = Callable[["Decoder", list[Any], int], Any]


def _tuple(decoder: Decoder, parts: list[Any], depth_left: int) -> tuple[Any, ...]:
    return tuple(decoder.lift_all(parts[1:], depth_left))


def _set(decoder: Decoder, parts: list[Any], depth_left: int) -> set[Any]:
    return set(decoder.lift_all(parts[1:], depth_left))


def _frozenset(decoder: Decoder, parts: list[Any], depth_left: int) -> frozenset[Any]:
    return frozenset(decoder.lift_all(parts[1:], depth_left))


def _dict(decoder: Decoder, parts: list[Any], depth_left: int) -> dict[Any, Any]:
    keys = decoder.lift_all(parts[1::2], depth_left)
    return dict(zip(keys, decoder.lift_all(parts[2::2], depth_left), strict=True))


def _message(decoder: Decoder, parts: list[Any], depth_left: int) -> Any:
    _, class_id, *fields = parts
    return decoder.message(class_id, fields, depth_left)


def _reference(decoder: Decoder, parts: list[Any], depth_left: int) -> Any:
    return decoder.reference(_part_of_type(parts, str))


def _bytes(decoder: Decoder, parts: list[Any], depth_left: int) -> bytes:
    content = decoder.content(_only_part(parts))
    return content if type(content) is bytes else bytes(content)


def _bytearray(decoder: Decoder, parts: list[Any], depth_left: int) -> bytearray:
    return bytearray(decoder.content(_only_part(parts)))


def _memoryview(decoder: Decoder, parts: list[Any], depth_left: int) -> memoryview:
    return memoryview(decoder.content(_only_part(parts))).toreadonly()


def _array(decoder: Decoder, parts: list[Any], depth_left: int) -> Any:
    _, dtype, order, shape, content = parts
    return arrays.lift_array(dtype, order, shape, decoder.content(content))


def _scalar(decoder: Decoder, parts: list[Any], depth_left: int) -> Any:
    _, dtype, content = parts
    return arrays.lift_scalar(dtype, content)


def _int(decoder: Decoder, parts: list[Any], depth_left: int) -> int:
    content = _part_of_type(parts, bytes)
    if len(content) > decoder.limits.int_max:
        raise CodecError(f"an int of {len(content)} bytes: int_max is {decoder.limits.int_max}")
    return int.from_bytes(content, "big", signed=True)


def _datetime(decoder: Decoder, parts: list[Any], depth_left: int) -> dt.datetime:
    _, text, zone, fold = parts
    when = dt.datetime.fromisoformat(text)
    return when.replace(tzinfo=zones.lift_zone(zone), fold=fold)


def _date(decoder: Decoder, parts: list[Any], depth_left: int) -> dt.date:
    return dt.date.fromisoformat(_only_part(parts))


def _time(decoder: Decoder, parts: list[Any], depth_left: int) -> dt.time:
    _, text, zone, fold = parts
    return dt.time.fromisoformat(text).replace(tzinfo=zones.lift_zone(zone), fold=fold)


def _timedelta(decoder: Decoder, parts: list[Any], depth_left: int) -> dt.timedelta:
    _, days, seconds, microseconds = parts
    return dt.timedelta(days, seconds, microseconds)


def _uuid(decoder: Decoder, parts: list[Any], depth_left: int) -> uuid.UUID:
    return uuid.UUID(bytes=_part_of_type(parts, bytes))


def _decimal(decoder: Decoder, parts: list[Any], depth_left: int) -> decimal.Decimal:
    try:
        return decimal.Decimal(_part_of_type(parts, str))
    except decimal.InvalidOperation as error:
        raise CodecError("not a decimal number") from error


def _only_part(parts: list[Any]) -> Any:
    _, part = parts
    return part


def _part_of_type(parts: list[Any], kind: type) -> Any:
    part = _only_part(parts)
    if type(part) is not kind:
        raise CodecError(f"expected {kind.__name__}, got {type(part).__name__}")
    return part


LIFTERS: dict[Code, Lifter] = {
    Code.MESSAGE: _message,
    Code.TUPLE: _tuple,
    Code.SET: _set,
    Code.FROZENSET: _frozenset,
    Code.DICT: _dict,
    Code.INT: _int,
    Code.BYTES: _bytes,
    Code.BYTEARRAY: _bytearray,
    Code.MEMORYVIEW: _memoryview,
    Code.ARRAY: _array,
    Code.SCALAR: _scalar,
    Code.DATETIME: _datetime,
    Code.DATE: _date,
    Code.TIME: _time,
    Code.TIMEDELTA: _timedelta,
    Code.UUID: _uuid,
    Code.DECIMAL: _decimal,
    Code.REFERENCE: _reference,
}
