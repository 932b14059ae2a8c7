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
from holon_actors.typed_values.json_walker import json_walker
from holon_actors.typed_values.served_values import with_bytes

_ALL_TEXTS = "surrogatepass"

# As `with_bytes`, but with all floats of plain lists and dicts: gRPC has NaN and the infinities.
_walk = json_walker(convert_other=with_bytes, convert_key=None, keep_nan=True, keep_bytes=True)


def dumps(value: Any) -> bytes:
    """Return a list as bytes. Raises the errors of `codec.dumps` if it has no JSON form."""
    try:
        value = _walk(value)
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
