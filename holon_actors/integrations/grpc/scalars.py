"""Converts Python values to what scalar fields of protocol buffers take."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from google.protobuf.descriptor import FieldDescriptor
from pydantic_core import SchemaValidator

from holon_actors.integrations.grpc.misfits import Misfit
from holon_actors.typed_values.to_json import plain

__all__ = ["REQUEST_SCALARS", "SCALARS"]

_INT64 = range(-(2**63), 2**63)
_DURATION = SchemaValidator({"type": "timedelta"})
_BOOLEAN = SchemaValidator({"type": "bool"})


def _integer(value: Any) -> int:
    value = plain(value)
    if isinstance(value, str | float):
        try:
            number = int(value)
        except (ValueError, OverflowError):
            raise _refused("an integer", value) from None
        if isinstance(value, float) and number != value:
            raise _refused("an integer", value)
        value = number
    if not isinstance(value, int):
        raise _refused("an integer", value)
    if value not in _INT64:
        raise Misfit(f"integers are limited to 64 bits, got {value.bit_length() + 1} bits")
    return int(value)  # also of a bool


def _number(value: Any) -> float:
    if not isinstance(value, float):  # also one that JSON does not have
        value = plain(value)
    try:
        if isinstance(value, str) and value.lstrip("-").startswith("P"):  # as models write it
            return _DURATION.validate_python(value).total_seconds()  # type: ignore[no-any-return]
        return float(value)
    except (TypeError, ValueError, OverflowError):
        raise _refused("a number", value) from None


def _text(value: Any) -> str:
    value = plain(value)
    if not isinstance(value, str):
        raise _refused("text", value)
    try:
        value.encode()
    except UnicodeEncodeError:
        raise Misfit("the string contains an unpaired surrogate") from None
    return value


def _text_of_input(value: Any) -> str:
    """Take bytes as validation does, which makes the same bytes of the text again."""
    try:
        return _text(value.decode() if type(value) is bytes else value)
    except UnicodeDecodeError:
        raise Misfit("this field takes text, so bytes have to be UTF-8") from None


def _bytes(value: Any) -> bytes:
    if isinstance(value, str):
        return _text(value).encode()
    if not isinstance(value, bytes | bytearray | memoryview):
        raise _refused("bytes", value)
    return bytes(value)


def _boolean(value: Any) -> bool:
    value = plain(value)
    try:
        return bool(_BOOLEAN.validate_python(value))
    except ValueError:
        raise _refused("true or false", value) from None


def _refused(wanted: str, value: Any) -> Misfit:
    return Misfit(f"expected {wanted}, got {type(value).__name__}")


# By the type of the field: the Python type that fits as it is, and the conversion of others.
SCALARS: dict[int, tuple[type, Callable[[Any], Any]]] = {
    FieldDescriptor.TYPE_INT64: (int, _integer),
    FieldDescriptor.TYPE_DOUBLE: (float, _number),
    FieldDescriptor.TYPE_STRING: (str, _text),
    FieldDescriptor.TYPE_BYTES: (bytes, _bytes),
    FieldDescriptor.TYPE_BOOL: (bool, _boolean),
}
REQUEST_SCALARS = {**SCALARS, FieldDescriptor.TYPE_STRING: (str, _text_of_input)}
