"""Gives each run of `reduce` a first accumulator that no other run changes.

All that `hash()` rejects is copied, such as lists and dicts. A hashable object may be compared by
its identity, as a sentinel, a lock or a row is, so it stays itself. If that is the accumulator, a
run that changes and returns it gets an error.
"""

from __future__ import annotations

import gc
import re
from collections.abc import Iterator, MappingView
from copy import deepcopy
from io import BytesIO, StringIO
from types import MappingProxyType, NoneType
from typing import Any

from holon_actors.errors import ConfigError

_CACHE_WORDS = re.compile("cache|memoized")
_CURE = "call functools.reduce in a function, which makes a new one for each run"


class Accumulator:
    """The `first` accumulator of one run. Raises `ConfigError`."""

    def __init__(self, initial: Any, label: str) -> None:
        self.first = initial
        self._label = label
        self._shared_attributes: list[Any] | None = None
        if type(initial) in (int, float, str, NoneType):  # These common ones cannot change.
            return
        if _is_shared(initial):
            self._shared_attributes = _attribute_values(initial)
        else:
            self.first = _copy(initial, label)

    def check(self, total: Any) -> None:
        """Raise `ConfigError` if a run has collected its items in the object that all runs share.

        If the result is another object, a change of the first one proves nothing. Immutable
        objects, such as URLs and expressions of SQL, fill their caches when they are read.
        """
        is_shared = total is self.first and self._shared_attributes is not None
        if is_shared and _attribute_values(total) != self._shared_attributes:
            raise ConfigError(
                f"{self._label}: the function has changed its initial {type(total).__name__}, which"
                f" all runs share: return a new accumulator, or {_CURE}"
            )


def _copy(initial: Any, label: str) -> Any:
    # `deepcopy` takes the objects in its memo for their own copies.
    memo = {id(part): part for part in _shared_parts(initial)}
    try:
        return deepcopy(initial, memo)
    except TypeError as error:
        kind = type(initial).__name__
        raise ConfigError(f"{label}: its initial {kind} cannot be copied: {_CURE}") from error


def _attribute_values(value: Any) -> list[Any]:
    """Return the attributes of an object as a flat list, apart from its caches."""
    if isinstance(value, type):
        return []
    if isinstance(value, StringIO | BytesIO):
        return [value.getvalue()]
    cls = type(value)
    attributes = {name: getattr(value, name, None) for name in getattr(cls, "__slots__", ())}
    attributes |= getattr(value, "__dict__", {})
    compared = [attributes[name] for name in attributes if not _is_cache(cls, name)]
    return list(_shared_parts(compared))


def _is_cache(cls: type, name: str) -> bool:
    """Return whether a private attribute, or the descriptor of any, is named as a cache."""
    if name.startswith("_") and _CACHE_WORDS.search(name):
        return True
    # Many libraries have a `cached_property` of their own.
    return bool(_CACHE_WORDS.search(type(getattr(cls, name, None)).__name__))


def _shared_parts(value: Any) -> Iterator[Any]:
    """Yield the outermost objects within a value that are not copied."""
    pending = [value]
    visited = set()
    while pending:
        part = pending.pop()
        if _is_shared(part):
            yield part
        elif id(part) not in visited:
            visited.add(id(part))
            pending += gc.get_referents(part)


def _is_shared(value: Any) -> bool:
    if isinstance(value, MappingProxyType | MappingView):  # Nothing can change or copy these.
        return True
    try:
        hash(value)
    except TypeError:
        return False
    return True
