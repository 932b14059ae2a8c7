"""Copies of the items of an iterator, which may refill one array or list for all of them."""

from __future__ import annotations

import copy
import dataclasses
from collections import deque
from typing import Any

__all__ = ["snapshot"]

_IMMUTABLE = frozenset({int, float, str, bytes, bool, type(None)})


def snapshot(item: Any) -> Any:
    """Return an item as it is now. One that cannot be copied is returned itself, and whoever
    encodes it names the reason.
    """
    if type(item) in _IMMUTABLE:
        return item
    try:
        return _copied(item)
    except Exception:  # noqa: BLE001  # a cycle, or whatever the class of the item raises
        return item


def _copied(value: Any) -> Any:
    kind = type(value)
    if kind is tuple or kind is list:
        if _IMMUTABLE.issuperset(map(type, value)):
            return value[:]
        return kind([_copied(each) for each in value])
    if kind is dict:
        if _IMMUTABLE.issuperset(map(type, value.values())):
            return value.copy()
        return {key: _copied(each) for key, each in value.items()}
    return value if kind in _IMMUTABLE else _copied_object(value)


def _copied_object(value: Any) -> Any:
    library = type(value).__module__.partition(".")[0]
    if isinstance(value, memoryview):
        return memoryview(value.tobytes())
    if isinstance(value, bytearray | set) or (library == "pandas" and hasattr(value, "iloc")):
        return value.copy()
    if library == "numpy":
        return value.copy(order="K") if hasattr(value, "flags") else value
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        made = copy.copy(value)
        for field in dataclasses.fields(value):
            object.__setattr__(made, field.name, _copied(getattr(value, field.name)))
        return made
    is_container = isinstance(value, tuple | list | dict | deque)
    if is_container or library in ("polars", "array") or hasattr(value, "model_copy"):
        return copy.deepcopy(value)
    return value
