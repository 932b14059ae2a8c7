"""Which results are encoded in a thread, so that the event loop can run every few milliseconds."""

from __future__ import annotations

from typing import Any

from holon_actors.typed_values.responses import Response

_ITEMS_MAX = 2_000  # they take a few milliseconds at most, and a thread costs a tenth of one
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
    for each in () if fields is None else fields.values():  # `any` is slower
        if type(each) in _CONTAINERS and len(each) > _ITEMS_MAX:
            return True
    return False
