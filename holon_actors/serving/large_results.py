"""Guesses whether a result is so large that it should be encoded in a thread.

Encoding a large result on the event loop would delay all other calls. The guess runs for every
result, so it looks only at the value and at its direct fields.
"""

from functools import lru_cache
from typing import Any

from holon_actors.typed_values.responses import Response

# This many items take a few milliseconds to encode at most, and using a thread costs a tenth of a
# millisecond.
_ITEMS_MAX = 2_000
_SCALARS = frozenset({int, float, str, bool, bytes, type(None)})
_CONTAINERS = frozenset({list, tuple, dict, set})


@lru_cache(1024)  # Looking up a missing attribute of a pydantic class takes microseconds.
def _is_array_class(kind: Any) -> bool:
    """Return whether the instances of a class are arrays or tables."""
    return hasattr(kind, "__array__")


def is_large(value: Any) -> bool:
    """Guess whether a value has very many items: itself, or in a field, as a page of results
    has.
    """
    kind: Any = type(value)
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
        if _is_array_class(kind) and len(getattr(value, "shape", ())):
            return bool(value.shape[0] > _ITEMS_MAX)
    if fields is None:
        return False
    for field in fields.values():  # noqa: SIM110  # a loop is faster than `any`
        if type(field) in _CONTAINERS and len(field) > _ITEMS_MAX:
            return True
    return False
