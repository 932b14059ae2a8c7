"""Copies items that are kept for later, as a generator or a flow may refill them."""

from __future__ import annotations

import copy
import sys
from collections import ChainMap, deque
from enum import Enum
from functools import lru_cache
from types import MappingProxyType, MemberDescriptorType, SimpleNamespace
from typing import Any

_IMMUTABLE = frozenset({int, float, str, bytes, bool, type(None)})
_CONTAINERS = (tuple, list, dict, deque, ChainMap, SimpleNamespace)
_TABLE_MIN = 1000  # items of a table that a dataclass refers to outside of its fields; not copied

Copies = dict[int, Any]  # by the id of the original, as `copy.deepcopy` has them


def snapshot(item: Any) -> Any:
    """Return an item as it is now. One that cannot be copied is returned itself, and the code that
    encodes it names the reason.
    """
    if (kind := type(item)) in _IMMUTABLE:
        return item
    if kind is dict and _is_flat(item):
        return item.copy()
    try:
        return _copied(item, {})
    except Exception:  # noqa: BLE001  # too deep, or whatever the class of the item raises
        return item


def _copied(value: Any, copies: Copies) -> Any:
    kind: Any = type(value)
    if kind in _IMMUTABLE:
        return value
    if (key := id(value)) in copies:
        return copies[key]
    if kind is list:
        made = copies[key] = value[:]
        if not _IMMUTABLE.issuperset(map(type, value)):
            made[:] = [_copied(each, copies) for each in value]
    elif kind is dict:
        made = copies[key] = value.copy()
        if not _is_flat(value):
            made.clear()
            made |= {_copied(name, copies): _copied(each, copies) for name, each in value.items()}
    elif _slots_of(kind) is not None:
        made = _copied_record(value, copies)
    else:
        made = copies[key] = _copied_object(value, copies)
    copies[-key] = value  # a `__copy__` may have made it, and no other object must get its id
    return made


def _copied_object(value: Any, copies: Copies) -> Any:
    kind, numpy = type(value), sys.modules.get("numpy")
    if kind in (tuple, set, frozenset) or (isinstance(value, tuple) and hasattr(kind, "_make")):
        if _IMMUTABLE.issuperset(map(type, value)):
            return value.copy() if kind is set else value
        return getattr(kind, "_make", kind)([_copied(each, copies) for each in value])
    if kind is memoryview:
        view: Any = memoryview(value.tobytes())
        return view.cast(value.format.lstrip("<="), value.shape) if value.nbytes else view
    if kind is MappingProxyType:
        return MappingProxyType({name: _copied(each, copies) for name, each in value.items()})
    if numpy is not None and isinstance(value, numpy.ndarray | numpy.void):
        return copy.deepcopy(value, copies) if value.dtype.hasobject else value.copy(order="K")
    library = kind.__module__.partition(".")[0]
    if isinstance(value, bytearray | set) or (library == "pandas" and hasattr(value, "copy")):
        return value.copy()
    if isinstance(value, _CONTAINERS) or library in ("polars", "array"):
        return copy.deepcopy(value, copies)
    return value


def _is_flat(value: dict[Any, Any]) -> bool:
    return _IMMUTABLE.issuperset(map(type, (*value, *value.values())))


@lru_cache(1024)
def _slots_of(cls: Any) -> list[str] | None:
    """Return the fields of a model or a dataclass that are slots, or None for another class."""
    names = getattr(cls, "__dataclass_fields__", getattr(cls, "__pydantic_fields__", None))
    if names is None or issubclass(cls, BaseException | Enum):
        return None
    return [name for name in names if type(getattr(cls, name, None)) is MemberDescriptorType]


def _copied_record(value: Any, copies: Copies) -> Any:
    made = copies[id(value)] = copy.copy(value)
    for holder in ("__dict__", "__pydantic_extra__", "__pydantic_private__"):
        attributes = getattr(made, holder, None) or {}
        for name, each in attributes.items():
            is_large = isinstance(each, list | dict | set) and len(each) >= _TABLE_MIN
            if not is_large or name in getattr(made, "__dataclass_fields__", (name,)):
                attributes[name] = _copied(each, copies)
    for name in _slots_of(value.__class__) or ():
        if hasattr(made, name):
            object.__setattr__(made, name, _copied(getattr(made, name), copies))
    return made
