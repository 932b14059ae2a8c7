"""Copies items that are kept for later, as a generator or a flow may refill them."""

from __future__ import annotations

import copy
import dataclasses
from collections import ChainMap, deque
from types import MappingProxyType, SimpleNamespace
from typing import Any

_IMMUTABLE = frozenset({int, float, str, bytes, bool, type(None)})
_CONTAINERS = (tuple, list, dict, deque, ChainMap, SimpleNamespace)


def snapshot(item: Any) -> Any:
    """Return an item as it is now. One that cannot be copied is returned itself, and the code that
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
        view: Any = memoryview(value.tobytes())
        return view.cast(value.format, value.shape) if value.nbytes else view
    if isinstance(value, MappingProxyType):
        return MappingProxyType(_copied(dict(value)))
    if isinstance(value, bytearray | set) or (library == "pandas" and hasattr(value, "copy")):
        return value.copy()
    if library == "numpy" and hasattr(value, "flags"):
        return copy.deepcopy(value) if value.dtype.hasobject else value.copy(order="K")
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        made = copy.copy(value)
        for field in dataclasses.fields(value):
            object.__setattr__(made, field.name, _copied(getattr(value, field.name)))
        return made
    if hasattr(type(value), "model_copy"):  # several times as fast as a deep copy
        made = copy.copy(value)
        for name in ("__dict__", "__pydantic_extra__", "__pydantic_private__"):
            object.__setattr__(made, name, _copied(getattr(made, name)))
        return made
    if isinstance(value, _CONTAINERS) or library in ("polars", "array"):
        return copy.deepcopy(value)
    return value
