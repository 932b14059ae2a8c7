"""Finds the mutable objects that a state refers to more than once, and joins their loaded copies.

A path is the name of a field of the state, followed by keys, positions and names of attributes.
"""

from __future__ import annotations

import gc
from collections import Counter, OrderedDict, defaultdict, deque
from enum import Enum
from functools import cache
from itertools import accumulate
from operator import setitem
from sys import getrefcount
from typing import Any

from holon_transports.codec.adapters import adapter_for
from holon_transports.codec.stored import record_of

from holon_actors.durable.codec import values

DICTS = frozenset({dict, defaultdict, Counter, OrderedDict})
_CONTAINERS = DICTS | {list, deque, set, frozenset, tuple}
_SCALARS = frozenset({str, int, float, bool, type(None)})
_OF_ONE_FIELD = max(map(getrefcount, {"": object()}.values())) + 1  # the dict's, and the state's

Path = tuple[Any, ...]


def shared_paths(fields: dict[str, Any], *, has_changed: bool) -> list[list[Path]]:
    """Return the paths of each shared object, outer objects first. The values have no cycle. To
    keep reads cheap, unchanged ones are searched only if one of them has a further reference.
    """
    may_share = has_changed or max(map(getrefcount, fields.values())) > _OF_ONE_FIELD
    if not (may_share and _has_shared([*fields.values()])):
        return []
    paths: dict[int, list[Path]] = {}
    pending: list[tuple[Path, Any]] = [((name,), value) for name, value in fields.items()]
    for path, value in pending:
        cls: type = type(value)
        names, is_mutable = _kind_of(cls)
        if is_mutable:
            paths.setdefault(id(value), []).append(path)
        parts: Any = [(name, getattr(value, name, None)) for name in names]
        if cls in _CONTAINERS:
            parts = value.items() if cls in DICTS else enumerate(value)
        pending += [((*path, step), part) for step, part in parts if type(part) not in _SCALARS]
    return sorted((each for each in paths.values() if len(each) > 1), key=lambda p: len(p[-1]))


def _has_shared(parts: list[Any]) -> bool:
    seen: set[int] = set()
    while classes := set(map(type, parts)) - _SCALARS:  # by level, for speed
        level, parts = parts, []
        for cls in classes:
            alike = [each for each in level if type(each) is cls]
            names, is_mutable = _kind_of(cls)
            if is_mutable:
                expected = len(seen) + len(alike)
                seen.update(map(id, alike))
                if len(seen) < expected:
                    return True
            if names:
                parts += [getattr(each, name, None) for name in names for each in alike]
            elif cls in _CONTAINERS:
                parts += gc.get_referents(*alike)
    return False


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
    for outer in chain[:-1]:
        names = {*getattr(outer, "__dict__", ()), *getattr(outer, "__slots__", ())}
        names |= {*getattr(outer, "__private_attributes__", ())}
        if any(not name.startswith("__") for name in names - {*_kind_of(outer.__class__)[0]}):
            return True
    return isinstance(chain[-2], tuple)
