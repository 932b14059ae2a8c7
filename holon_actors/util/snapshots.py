"""Copies items that are kept for later, as a generator or a flow may refill them."""

from __future__ import annotations

import copy
import sys
from collections import ChainMap, deque
from enum import Enum
from functools import lru_cache
from itertools import islice
from types import MappingProxyType, MemberDescriptorType, SimpleNamespace
from typing import Any

from holon_actors.util.flow_warnings import warn_once

_IMMUTABLE = frozenset({int, float, str, bytes, bool, type(None)})
_CONTAINERS = (tuple, list, dict, deque, ChainMap, SimpleNamespace)
_TABLE_MIN = 1000  # items of a container that is no field, from which it counts as a constant table
_SAMPLE = 32  # of the items of a table
_CHANGED = "the large attribute %s.%s changes, and is not copied for each item; make it a field"
_latest_tables: dict[tuple[str, str], tuple[Any, list[int]]] = {}  # each with its sample


class Copies(dict[int, Any]):
    """By the id of the original, as `copy.deepcopy` has them."""

    skips_private_tables = False


def snapshot(item: Any, *, is_result: bool = False) -> Any:
    """Return an item as it is now. One that cannot be copied is returned itself, and the code that
    encodes it names the reason. The private tables of a model are copied unless it `is_result`.
    """
    if (kind := type(item)) in _IMMUTABLE:
        return item
    if kind is dict and _is_flat(item):
        return item.copy()
    (copies := Copies()).skips_private_tables = is_result
    try:
        return _copied(item, copies)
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
    cls, fields = value.__class__, getattr(value, "__dataclass_fields__", None)
    if cls.__new__ is object.__new__ and not hasattr(cls, "__slots__"):
        made = copies[id(value)] = object.__new__(cls)  # a `__getstate__` may drop attributes
        vars(made).update(vars(value))
    else:
        made = copies[id(value)] = copy.copy(value)
    for holder in ("__dict__", "__pydantic_extra__", "__pydantic_private__"):
        attributes = getattr(made, holder, None) or {}
        is_private = holder == "__pydantic_private__" and copies.skips_private_tables
        for name, each in attributes.items():
            is_large = isinstance(each, list | dict | set) and len(each) >= _TABLE_MIN
            if is_large and (is_private or (fields and name not in fields)):
                _check_constant(each, cls.__name__, name)
            else:
                attributes[name] = _copied(each, copies)
    for name in _slots_of(cls) or ():
        if hasattr(made, name):
            object.__setattr__(made, name, _copied(getattr(made, name), copies))
    return made


def _check_constant(table: Any, owner: str, name: str) -> None:
    """Log a table that has changed since an earlier item had it, to judge by a sample."""
    if isinstance(table, list):
        items = table[:: len(table) // _SAMPLE]
    else:
        items = [*islice(table.values() if isinstance(table, dict) else table, _SAMPLE)]
    sample = [len(table), *(hash(each) if type(each) in _IMMUTABLE else id(each) for each in items)]
    earlier, earlier_sample = _latest_tables.get((owner, name), (None, sample))
    _latest_tables[owner, name] = table, sample
    if earlier is table and earlier_sample != sample:
        warn_once(_CHANGED, owner, name)
