"""Replaces the iterators that pydantic keeps in `Iterable[...]` fields by lists.

Pydantic validates the items of such a field only when they are read, so even a list that it was
given can be read only once. This module reads them without using them up for anyone else.
"""

import dataclasses
import gc
from collections import deque
from collections.abc import Iterator
from functools import lru_cache
from itertools import chain, islice
from operator import is_, length_hint
from types import SimpleNamespace
from typing import Any, NamedTuple

from holon_actors.util.values.core_schemas import schemas_in
from holon_actors.util.values.deprecated_fields import get_field, set_field

_ITEMS_MAX = 1_000_000  # how many items are read from a generator, which may be endless
_LAZY = ("ValidatorIterator", "SerializationIterator", "LazyReader", "ValidatedCollection")
_REWINDABLE: tuple[type, ...] = (type(iter([])), type(iter(())))
_SIMPLE = frozenset({type(None), bool, int, float, str, bytes})


def is_lazy(cls: type) -> bool:
    """Return whether a class is one of pydantic's iterators, or stands for one."""
    return cls.__name__ in _LAZY and cls.__module__.startswith(("pydantic_core", "holon_actors"))


@lru_cache(1024)
def has_lazy_fields(cls: type) -> bool:
    """Return whether pydantic's validation of a class makes iterators, at any depth."""
    return makes_iterators(getattr(cls, "__pydantic_core_schema__", None))


def makes_iterators(schema: Any) -> bool:
    """Return whether a core schema of pydantic has an `Iterable` or a `Generator` in it."""
    return any(part["type"] == "generator" for part in schemas_in(schema, serializers=True))


class Listed(NamedTuple):
    """A user's value with lists instead of pydantic's iterators."""

    value: Any
    has_replaced: bool


def with_lists(value: Any) -> Listed:
    """Return a value with lists instead of pydantic's iterators, and whether any was replaced.

    Objects, dicts and lists are changed in place, so that their owner can read the items again and
    again. An iterator over a generator is replaced only in a field, where the list takes its place.
    Raises `ValueError` for an invalid item, and what a generator raises.
    """
    replacer = _Replacer()
    return Listed(replacer.replaced(value), replacer.has_replaced)


def with_lists_for_sending(value: Any) -> tuple[Any, bool]:
    """Like `with_lists`, but the flag says whether the value has iterators of other kinds."""
    replacer = _Replacer()
    return replacer.replaced(value), replacer.has_other_iterators


def dump_model(model: Any, **options: Any) -> Any:
    """Return `model.model_dump(**options)`, with lists for its iterators, which are not used up."""
    cls: type = type(model)
    if not has_lazy_fields(cls):
        return model.model_dump(**options)
    with_lists(model)
    return model.model_dump(**options, warnings=False)  # pydantic would warn about the lists


class _Replacer:
    """Walks one value for `with_lists`, and visits each object in it once."""

    def __init__(self) -> None:
        self.has_replaced = False
        self.has_other_iterators = False
        self._replacements: dict[int, tuple[Any, Any]] = {}  # by id: an object and its replacement

    def replaced(self, value: Any, *, is_field: bool = False) -> Any:
        if type(value) in _SIMPLE:
            return value
        if id(value) not in self._replacements:
            self._replacements[id(value)] = value, value  # the value may contain itself
            new = self._listed(value, is_field) if is_lazy(type(value)) else self._within(value)
            self._replacements[id(value)] = value, new
        _, replacement = self._replacements[id(value)]
        return replacement

    def _listed(self, lazy: Iterator[Any], is_field: bool) -> Any:
        unread = getattr(lazy, "unread_items", None)  # only a `LazyReader` has this method
        if unread is not None:
            lazy = unread()
            is_field = True
        items = None if unread else _read_and_rewind(lazy)
        if items is None:
            if not is_field:
                return lazy
            items = list(islice(lazy, _ITEMS_MAX + 1))
            if len(items) > _ITEMS_MAX:
                self.has_replaced = True
                return chain(items, lazy)  # callers reject it, as any other iterator
        self.has_replaced = True
        return self._within(items)

    def _within(self, value: Any) -> Any:
        if isinstance(value, tuple):
            items = [*map(self.replaced, value)]
            return value if all(map(is_, items, value)) else tuple.__new__(type(value), items)
        if isinstance(value, list | deque | dict):
            entries = value.items() if isinstance(value, dict) else enumerate(value)
            for key, item in list(entries):
                new = self.replaced(item)
                if new is not item:
                    value[key] = new
            return value
        self.has_other_iterators |= isinstance(value, Iterator)
        self.replaced(getattr(value, "__pydantic_extra__", None))
        for name in _field_names(value):
            item = get_field(value, name, None)
            new = self.replaced(item, is_field=True)
            if new is not item:
                set_field(value, name, new)  # this also works for a frozen class
        return value


def _field_names(value: Any) -> list[str]:
    cls = type(value)
    if dataclasses.is_dataclass(cls):
        return [field.name for field in dataclasses.fields(cls)]
    if cls is SimpleNamespace:
        return list(vars(value))
    return list(getattr(cls, "__pydantic_fields__", None) or getattr(cls, "__match_args__", ()))


def _read_and_rewind(lazy: Iterator[Any]) -> list[Any] | None:
    """Return the remaining items, and leave them in the iterator. Returns None unless they come
    from a list or a tuple.
    """
    source: Any = lazy
    while is_lazy(type(source)):  # no attribute leads to the iterator that it reads from
        referents = gc.get_referents(source)
        source = next((referent for referent in referents if isinstance(referent, Iterator)), ())
    if type(source) not in _REWINDABLE:
        return None
    count = length_hint(source)
    if count == 0:
        return []
    # The third item of an iterator's reduction is its position.
    position = source.__reduce__()[2]
    try:
        return list(islice(lazy, count))  # after one more `next`, it could not be rewound
    finally:
        source.__setstate__(position)
