"""Encodes inputs and results as the JSON values that HTTP and gRPC send, so that values of all
classes with a JSON form can be stored. Bytes stay bytes. An `Encoding` for `StoredAnswers`.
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
        value = with_bytes(value)
    except ResultNotJson:  # descriptions of errors may have an `Address`, which the codec knows
        pass
    return codec.dumps(value)
