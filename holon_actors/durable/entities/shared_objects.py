"""Finds what the stored fields of a state lack: that a mutable object is referred to more than
once, and attributes that are no fields. Joins the loaded copies of a shared object.

A path is the name of a field of the state, followed by keys, positions and names of attributes.
"""

from __future__ import annotations

import gc
from collections import Counter, OrderedDict, defaultdict, deque
from dataclasses import is_dataclass
from enum import Enum
from functools import cache
from inspect import ismethoddescriptor
from itertools import accumulate
from operator import setitem
from typing import Any

from holon_transports.codec.adapters import adapter_for
from holon_transports.codec.stored import is_data, record_of

from holon_actors.durable.codec import values

DICTS = frozenset({dict, defaultdict, Counter, OrderedDict})
_CONTAINERS = DICTS | {list, deque, set, frozenset, tuple}
_SCALARS = frozenset({str, int, float, bool, type(None)})

Path = tuple[Any, ...]
Objects = dict[type, list[Any]]  # by class, once for each reference


def shared_paths(fields: dict[str, Any], objects: Objects) -> list[list[Path]]:
    """Return the paths of each shared one of the objects in these fields, outer objects first."""
    mutable = [each for cls, alike in objects.items() if _kind_of(cls)[1] for each in alike]
    if len(set(map(id, mutable))) == len(mutable):
        return []
    paths: dict[int, list[Path]] = {}
    others = {(type(each), name): None for each, name in public_attributes(objects)}
    pending: list[tuple[Path, Any]] = [((name,), value) for name, value in fields.items()]
    for path, value in pending:
        cls: type = type(value)
        names, is_mutable = _kind_of(cls)
        if is_mutable:
            paths.setdefault(id(value), []).append(path)
        parts: Any = [(name, getattr(value, name, None)) for name in names]
        parts += [(n, x) for of, n in others if of is cls and is_data(x := getattr(value, n, None))]
        if cls in _CONTAINERS:
            parts = value.items() if cls in DICTS else enumerate(value)
        pending += [((*path, step), part) for step, part in parts if type(part) not in _SCALARS]
    return sorted((each for each in paths.values() if len(each) > 1), key=lambda p: len(p[-1]))


def objects_in(parts: list[Any]) -> Objects:
    """Return the objects in these values, which have no cycle."""
    found: Objects = {}
    while classes := set(map(type, parts)) - _SCALARS:  # by level, for speed
        level, parts = parts, []
        for cls in classes:
            alike = [each for each in level if type(each) is cls]
            found.setdefault(cls, []).extend(alike)
            others = (getattr(each, name, None) for each, name in public_attributes({cls: alike}))
            parts += filter(is_data, others)  # only those are stored
            if names := _kind_of(cls)[0]:
                parts += [getattr(each, name, None) for name in names for each in alike]
            elif cls in _CONTAINERS:
                parts += gc.get_referents(*alike)
    return found


def public_attributes(objects: Objects) -> list[tuple[Any, str]]:
    """Return the owner and the name of each public attribute that is no field."""
    public = [(alike, name) for alike, name in other_attributes(objects) if name[0] != "_"]
    return [(each, name) for alike, name in public for each in alike]


def other_attributes(objects: Objects) -> list[tuple[list[Any], str]]:
    """Return the attributes that are no fields, each with the objects of its class."""
    return [
        (alike, name)
        for cls, alike in objects.items()
        for name in (_other_names(alike) if is_record(cls) else ())
        if not ismethoddescriptor(getattr(cls, name, None))  # a cached property
    ]


def is_mutable(cls: Any) -> bool:
    """Return whether the stored objects of a class can change."""
    return _kind_of(cls)[1]


def is_record(cls: Any) -> bool:
    """Return whether the objects of a class are stored by their fields."""
    return bool(_kind_of(cls)[0]) or is_dataclass(cls)


def _other_names(alike: list[Any]) -> set[str]:
    """Return the names of the attributes that objects of one class have besides their fields."""
    cls: Any = type(alike[0])
    names = {name for base in cls.__mro__ for name in vars(base).get("__slots__", ())}
    names.update(getattr(cls, "__private_attributes__", ()))
    names.update(*map(vars, alike if hasattr(alike[0], "__dict__") else ()))
    return {name for name in names.difference(_kind_of(cls)[0]) if not name.startswith("__")}


@cache
def _kind_of(cls: Any) -> tuple[tuple[str, ...], bool]:
    """Return the stored attributes of a class, and whether its objects can change."""
    if adapter_for(cls) is None and not issubclass(cls, Enum | BaseException):
        if hasattr(cls, "model_fields"):
            extra = ["__pydantic_extra__"] if cls.model_config.get("extra") == "allow" else []
            return (*cls.model_fields, *extra), not cls.model_config.get("frozen")
        if hasattr(cls, "__dataclass_params__"):
            return record_of(cls).fields, not cls.__dataclass_params__.frozen
    return getattr(cls, "_fields", ()), cls is set or hasattr(cls, "__setitem__")


def join(fields: dict[str, Any], paths: list[Path]) -> bool:
    """Put one of the copies at all of its paths. Returns False if that is not possible."""
    try:
        chains = [[*accumulate(path, _part_of, initial=fields)] for path in paths]
    except (LookupError, AttributeError, TypeError):  # such as the member of a set
        return False
    fixed = [chain[-1] for chain in chains if _is_fixed(chain)]
    kept = fixed[0] if fixed else chains[0][-1]
    contents = {values.dump(chain[-1], any_class=True) for chain in chains}
    if len(contents) > 1 or any(each is not kept for each in fixed):
        return False
    for path, (*_, parent, copy) in zip(paths, chains, strict=True):
        if copy is not kept:
            put: Any = setitem if type(parent) in _CONTAINERS else object.__setattr__
            put(parent, path[-1], kept)
    return True


def _part_of(value: Any, step: Any) -> Any:
    return value[step] if type(value) in _CONTAINERS else getattr(value, step)


def _is_fixed(chain: list[Any]) -> bool:
    """Return whether a copy is in a tuple, or below derived attributes that may refer to it."""
    return isinstance(chain[-2], tuple) or any(_other_names([outer]) for outer in chain[:-1])
