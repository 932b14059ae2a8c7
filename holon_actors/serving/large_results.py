"""Guesses whether a result is so large that it should be encoded in a thread.

Encoding a large result on the event loop would delay all other calls. The guess runs for every
result, so it looks only at the value and at its direct fields.
"""

from __future__ import annotations

from typing import Any

from holon_actors.typed_values.responses import Response

# This many items take a few milliseconds to encode at most, and using a thread costs a tenth of a
# millisecond.
_ITEMS_MAX = 2_000
_SCALARS = frozenset({int, float, str, bool, bytes, type(None)})
_CONTAINERS = frozenset({list, tuple, dict, set})


def is_large(value: Any) -> bool:
    """Guess whether a value has very many items: itself, or in a field, as a page of results
    has.
    """
    kind = type(value)
    if kind in _SCALARS:
        return False
    if kind in _CONTAINERS:
        if len(value) > _ITEMS_MAX:
            return True
        fields = value if kind is dict else None
    elif kind is Response:
        return is_large(value.value)
    else:
        fields = getattr(value, "__dict__", None)
        if hasattr(kind, "__array__") and len(getattr(value, "shape", ())):  # an array or a table
            return bool(value.shape[0] > _ITEMS_MAX)
    if fields is None:
        return False
    for field in fields.values():  # noqa: SIM110  # a loop is faster than `any`
        if type(field) in _CONTAINERS and len(field) > _ITEMS_MAX:
            return True
    return False
