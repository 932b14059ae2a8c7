"""Any JSON value as a message, `google.protobuf.Value`, and back.

The message has no integers, only floats. An integer that a float would change is refused.
"""

from __future__ import annotations

from typing import Any

from holon_actors.integrations.grpc.misfits import Misfit

__all__ = ["read_value", "write_value"]

_EXACT = 2**53  # up to here a float can hold any integer


def read_value(message: Any) -> Any:
    """Return the JSON value in a message."""
    match message.WhichOneof("kind"):
        case "number_value":
            number = message.number_value
            return int(number) if number.is_integer() and abs(number) < 2**64 else number
        case "string_value":
            return message.string_value
        case "bool_value":
            return message.bool_value
        case "list_value":
            return [read_value(item) for item in message.list_value.values]
        case "struct_value":
            fields = message.struct_value.fields  # its order differs from one process to the next
            return {key: read_value(fields[key]) for key in sorted(fields)}
    return None


def write_value(message: Any, value: Any) -> None:
    """Put a JSON value in a message. Raises `Misfit` and `ValueError`."""
    match value:
        case None:
            message.null_value = 0
        case bool():
            message.bool_value = value
        case int() if abs(value) > _EXACT and (abs(value) >= 2**64 or int(float(value)) != value):
            raise Misfit(f"{value} is too large to be represented exactly; send it as a string")
        case int() | float():
            message.number_value = value
        case str():
            message.string_value = value
        case list():
            message.list_value.SetInParent()
            for item in value:
                write_value(message.list_value.values.add(), item)
        case bytes():
            message.string_value = _text_of(value)
        case _:
            message.struct_value.SetInParent()
            for key, item in value.items():
                write_value(message.struct_value.fields[key], item)


def _text_of(data: bytes) -> str:
    """Return the text that a parameter of type `bytes` reads as these bytes."""
    try:
        return data.decode()
    except UnicodeDecodeError:
        raise Misfit("this field takes JSON values, in which bytes have to be UTF-8") from None
