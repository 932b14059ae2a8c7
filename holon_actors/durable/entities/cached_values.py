"""Finds the changes that handlers make to the values of cached properties, which are not stored.

Such a property may be slow or have effects, so it is not computed again for a comparison.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import cache
from types import CodeType
from typing import Any, NamedTuple

from holon_actors.durable.entities.object_contents import RANDOM, Path, values_in
from holon_actors.durable.entities.shared_objects import Objects, is_record

_CONTAINERS = {"list", "dict", "set", "int", "collections", "Counter", "defaultdict", "deque"}


class _Seen(NamedTuple):
    owner: Any  # which keeps its id
    value: Any
    content: dict[Path, int]


class CachedValues:
    """The cached values of one state, as they were when they were first seen or last compared."""

    def __init__(self, package: str, stored_ids: Callable[[Any], set[int]]) -> None:
        """`stored_ids` returns the ids of the objects in a state."""
        self._package, self._stored_ids = package, stored_ids
        self._seen: dict[tuple[int, str], _Seen] = {}  # by the id of the owner, and the name

    def changes(
        self, state: Any, objects: Objects, *, is_compared: bool, is_same: bool
    ) -> Iterator[tuple[str, str]]:
        """Yield the name and the class of each changed property. Only with `is_compared`, a value
        that was seen is looked into again. Unless the fields are the same as at the last call, a
        new value may have been computed from them.
        """
        before, self._seen = self._seen, {}
        by_value = {id(each.value): each.content for each in before.values()}  # owners are copied
        stored: set[int] = set()

        def content_of(value: Any) -> dict[Path, int]:
            stored.update(() if stored else self._stored_ids(state))
            found = values_in(value, stored, self._package, with_ids=True)
            return {path: each for path, each in found if path[-1:] != (RANDOM,)}

        for owner, name, value in cached_in(objects):
            key, constant = (id(owner), name), cached_properties(owner.__class__)[name]
            old = content = by_value.get(id(value))
            if content is None or is_compared:
                content = content_of(value)
            if constant is not None and content is not old:
                old = content_of(constant(None))
            elif is_same and key in before:
                old = before[key].content
            if old and old is not content and any(old.get(p, x) != x for p, x in content.items()):
                yield name, type(owner).__name__
            self._seen[key] = _Seen(owner, value, content)


@cache
def cached_properties(cls: Any) -> dict[str, Callable[[Any], Any] | None]:
    """Return the cached properties of a class with stored fields. Those that only return a constant
    or an empty container have their function.
    """
    bases = reversed(cls.__mro__) if is_record(cls) else ()
    members = {name: each for base in bases for name, each in vars(base).items()}
    return {
        name: each.func if _is_constant(getattr(each, "func", None)) else None
        for name, each in members.items()
        if "cached" in type(each).__name__.lower() and hasattr(each, "__get__")
    }


def _is_constant(function: Any) -> bool:
    with suppress(Exception):
        code = function.__code__
        has_inner_code = any(type(each) is CodeType for each in code.co_consts)
        if _CONTAINERS.issuperset(code.co_names + code.co_freevars) and not has_inner_code:
            return function(None) is not None  # which fails if it uses its object
    return False


def cached_in(objects: Objects) -> Iterator[tuple[Any, str, Any]]:
    """Yield the owner, the name and the value of each cached property that has a value."""
    for cls, alike in objects.items():
        for name in cached_properties(cls):
            owners = (each for each in alike if name in getattr(each, "__dict__", ()))
            yield from ((each, name, vars(each)[name]) for each in owners)
