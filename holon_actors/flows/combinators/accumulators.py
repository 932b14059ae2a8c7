"""Gives each run of `reduce` a first accumulator that no other run changes.

All that `hash()` rejects is copied, such as lists and dicts. A hashable object may be compared by
its identity, as a sentinel, a lock or a row is, so it stays itself. If that is the accumulator, a
run that changes it gets an error.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from copy import deepcopy
from functools import cached_property
from io import BytesIO, StringIO
from types import NoneType
from typing import Any

from holon_actors.errors import ConfigError

_CURE = "call functools.reduce in a function, which makes a new one for each run"


def first_accumulator(initial: Any, label: str) -> AbstractContextManager[Any]:
    """Return a block that gives the accumulator for the run within it. Raises `ConfigError`."""
    if type(initial) in (int, float, str, NoneType):  # These common ones cannot change.
        return nullcontext(initial)
    if _is_hashable(initial):
        return _unchanged(initial, label)
    return nullcontext(_copy(initial, label))


@contextmanager
def _unchanged(initial: Any, label: str) -> Iterator[Any]:
    before = _attribute_values(initial)
    yield initial
    if _attribute_values(initial) != before:
        raise ConfigError(
            f"{label}: the function has changed its initial {type(initial).__name__}, which all"
            f" runs share: return a new accumulator, or {_CURE}"
        )


def _copy(initial: Any, label: str) -> Any:
    # `deepcopy` takes the objects in its memo for their own copies.
    memo = {id(part): part for part in _hashable_parts(initial)}
    try:
        return deepcopy(initial, memo)
    except TypeError as error:
        kind = type(initial).__name__
        raise ConfigError(f"{label}: its initial {kind} cannot be copied: {_CURE}") from error


def _attribute_values(value: Any) -> list[Any]:
    """Return the attributes of an object as a flat list, apart from its cached properties."""
    if isinstance(value, type):
        return []
    if isinstance(value, StringIO | BytesIO):
        return [value.getvalue()]
    attributes = {
        name: attribute
        for name, attribute in getattr(value, "__dict__", {}).items()
        if not isinstance(getattr(type(value), name, None), cached_property)
    }
    slots = [getattr(value, name, None) for name in getattr(type(value), "__slots__", ())]
    return list(_hashable_parts([attributes, slots]))


def _hashable_parts(value: Any) -> Iterator[Any]:
    """Yield the outermost hashable objects within a value."""
    pending = [value]
    visited = set()
    while pending:
        part = pending.pop()
        if _is_hashable(part):
            yield part
        elif id(part) not in visited:
            visited.add(id(part))
            pending += gc.get_referents(part)


def _is_hashable(value: Any) -> bool:
    try:
        hash(value)
    except TypeError:
        return False
    return True
