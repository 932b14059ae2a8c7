"""An `Encoding` for `StoredAnswers` that stores values in the form that HTTP and gRPC send.

Inputs and results are first converted to JSON values, so any class with a JSON form can be stored.
Bytes, NaN and the infinities stay as they are.
"""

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
    except ResultNotJson, RecursionError:
        # The description of an error may contain an `Address`, which only the codec can encode.
        return codec.dumps(value)
    try:
        return codec.dumps(value)
    except CodecError:
        # JSON allows strings with half a surrogate pair, and deeper nesting than the codec does.
        with suppress(ValueError, OverflowError):
            return codec.dumps(msgpack.packb(value, unicode_errors=_ALL_TEXTS))
        raise


def loads(data: bytes) -> Any:
    """Return the list that `dumps` was given, in its JSON form."""
    value = codec.loads(data)
    return msgpack.unpackb(value, unicode_errors=_ALL_TEXTS) if type(value) is bytes else value
