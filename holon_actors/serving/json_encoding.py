"""Encodes inputs and results as the JSON values that HTTP and gRPC send, so that values of all
classes with a JSON form can be stored. Bytes, NaN and infinities stay as they are. An `Encoding`
for `StoredAnswers`.
"""

from __future__ import annotations

from typing import Any

from holon_transports import codec

from holon_actors.errors import ResultNotJson
from holon_actors.typed_values.served_values import with_bytes

__all__ = ["dumps", "loads"]

loads = codec.loads


def dumps(value: Any) -> bytes:
    """Return a value as bytes. Raises the errors of `codec.dumps` if it has no JSON form."""
    try:
        value = _with_floats(value)
    except (ResultNotJson, RecursionError):
        pass  # descriptions of errors may have an `Address`, which the codec knows
    return codec.dumps(value)


def _with_floats(value: Any) -> Any:
    """Return `with_bytes(value)`, but with all floats of plain lists and dicts: gRPC has them."""
    kind = type(value)
    if kind is float or kind is str or kind is int:
        return value
    if kind is list:
        return [_with_floats(each) for each in value]
    if kind is dict and all(type(key) is str for key in value):
        return {key: _with_floats(each) for key, each in value.items()}
    return with_bytes(value)
