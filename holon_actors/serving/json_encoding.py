"""Encodes inputs and results as the JSON values that HTTP and gRPC send, so that values of all
classes with a JSON form can be stored. Bytes, NaN and infinities stay as they are. An `Encoding`
for `StoredAnswers`.
"""

from __future__ import annotations

from contextlib import suppress
from typing import Any

import msgpack
from holon_transports import CodecError, codec

from holon_actors.errors import ResultNotJson
from holon_actors.typed_values.served_values import with_bytes

__all__ = ["dumps", "loads"]

_ALL_TEXTS = "surrogatepass"


def dumps(value: Any) -> bytes:
    """Return a list as bytes. Raises the errors of `codec.dumps` if it has no JSON form."""
    try:
        value = _with_floats(value)
    except (ResultNotJson, RecursionError):
        return codec.dumps(value)  # descriptions of errors may have an `Address`, which it knows
    try:
        return codec.dumps(value)
    except CodecError:
        # JSON has texts with half a surrogate pair, and more levels than the codec takes.
        with suppress(ValueError, OverflowError):
            return codec.dumps(msgpack.packb(value, unicode_errors=_ALL_TEXTS))
        raise


def loads(data: bytes) -> Any:
    """Return the list that `dumps` was given, in its JSON form."""
    value = codec.loads(data)
    return msgpack.unpackb(value, unicode_errors=_ALL_TEXTS) if type(value) is bytes else value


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
