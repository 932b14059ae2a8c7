"""Finds the mutable objects that a state refers to more than once, and joins their loaded copies.

A path is the name of a field of the state, followed by keys, positions and names of attributes.
"""

from __future__ import annotations

import gc
from collections import Counter, OrderedDict, defaultdict, deque
from enum import Enum
from functools import cache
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


def has_other_references(fields: dict[str, Any]) -> bool:
    """Return whether anything but the state and this dict refers to one of its values."""
    return max(map(getrefcount, fields.values())) > _OF_ONE_FIELD


def shared_paths(fields: dict[str, Any]) -> list[list[Path]]:
    """Return the paths of each shared object, outer objects first. The values have no cycle."""
    if not _has_shared([*fields.values()]):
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
    """Put one of the copies at all of its paths. Returns False if that is not possible. A copy in
    an object with derived attributes has to stay, as those may refer to it.
    """
    try:
        chains = [_chain(fields, path) for path in paths]
    except (LookupError, AttributeError, TypeError):  # such as the member of a set
        return False
    fixed = [chain[-1] for chain in chains if any(map(_has_derived, chain[:-1]))]
    kept = fixed[0] if fixed else chains[0][-1]
    others = [chain[-1] for chain in chains if chain[-1] is not kept]
    contents = {values.dump(each, any_class=True) for each in (kept, *others) if others}
    if len(contents) > 1 or any(each is not kept for each in fixed):
        return False
    for path in paths:
        _with_part(fields, path, kept)
    return True


def _chain(value: Any, path: Path) -> list[Any]:
    """Return a value and the parts on a path."""
    chain = [value]
    for step in path:
        value = value[step] if type(value) in _CONTAINERS else getattr(value, step)
        chain.append(value)
    return chain


def _has_derived(value: Any) -> bool:
    cls: Any = type(value)
    names = {*getattr(value, "__dict__", ()), *getattr(cls, "__slots__", ())} - {*_kind_of(cls)[0]}
    has_private = bool(getattr(cls, "__private_attributes__", None))
    return has_private or any(not name.startswith("__") for name in names)


def _with_part(value: Any, path: Path, part: Any) -> Any:
    """Return a value with a part at a path: itself, unless it is a tuple."""
    if not path:
        return part
    cls, step = type(value), path[0]
    part = _with_part(_chain(value, path[:1])[1], path[1:], part)
    if isinstance(value, tuple):
        at = step if cls is tuple else cls._fields.index(step)
        return tuple.__new__(cls, (*value[:at], part, *value[at + 1 :]))
    if cls in _CONTAINERS:
        value[step] = part
    else:
        object.__setattr__(value, step, part)
    return value
