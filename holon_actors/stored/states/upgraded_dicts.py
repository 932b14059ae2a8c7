"""Gives the dicts that an upgrade returns the classes and the attributes of the stored objects.

An *upgrade* is the user's `upgrade`, which converts a stored state to a newer version. It gets and
returns *plain* values, which have dicts in place of the user's classes; the *typed* form of a value
has the classes. The dict for an object is a `StoredObject`, which knows what it stands for. Any
other dict is new, and becomes an object of the class that its hint names.
"""

from collections.abc import Callable, Iterable
from contextlib import suppress
from copy import deepcopy
from enum import Enum
from functools import cache
from typing import Any

from holon_transports.codec.classes.plain_fields import use_own_names
from holon_transports.codec.stored import get_own_name, struct_of

from holon_actors.stored.states.attributes import attributes_of
from holon_actors.stored.states.lost_classes import find_classes, lost_class
from holon_actors.stored.states.revalidation import are_equal, find_changed, plain_of, stored_form
from holon_actors.stored.states.shared_objects import DICTS
from holon_actors.typed_values.hint_checks import check_of
from holon_actors.util.values.deprecated_fields import get_field

Origin = tuple[Any, Any]  # a stored value without its classes and with them
NO_ORIGIN = (None, None)
_ABSENT = object()


class StoredObject(dict[Any, Any]):
    """The fields of a stored object. `copy`, `deepcopy` and `|` keep its origin."""

    __holon_sent_as__ = dict

    def __init__(self, fields: Any = (), origin: Origin = NO_ORIGIN) -> None:
        super().__init__(fields)
        self.origin = origin

    def copy(self) -> StoredObject:
        """Return a shallow copy."""
        return StoredObject(self, self.origin)

    def __or__(self, other: Any) -> StoredObject:
        return StoredObject({**self, **other}, self.origin)

    def __ror__(self, other: Any) -> StoredObject:
        return StoredObject({**other, **self}, self.origin)

    def __deepcopy__(self, memo: Any) -> StoredObject:
        return StoredObject(deepcopy(dict(self), memo), self.origin)


class Origins:
    """What the arguments of one upgrade stand for."""

    def __init__(self) -> None:
        # By id: a container, so that no other object reuses its id, and its origin.
        self._containers: dict[int, tuple[Any, Origin]] = {}
        self._dropped: dict[int, Any] = {}  # by id: the objects for which no result has stood yet

    def make_argument(self, plain: Any, typed: Any) -> Any:
        """Return a copy of a plain value, with a `StoredObject` for each object."""
        plain_parts = parts_of(plain)
        typed_parts = parts_of(typed, plain_parts)
        parts = {
            key: self.make_argument(part, typed_parts.get(key)) for key, part in plain_parts.items()
        }
        if type(plain) is dict and typed is not None and not isinstance(typed, dict):
            self._dropped[id(typed)] = typed
            return StoredObject(parts, (plain, typed))
        if not parts:
            return deepcopy(plain)
        container = _with_parts(plain, parts)
        if typed is not None:
            self._containers[id(container)] = container, (plain, typed)
        return container

    def origin_of(self, value: Any) -> Origin:
        """Return what was stored for an argument, or for a part of one."""
        if type(value) is StoredObject:
            return value.origin
        return self._containers.get(id(value), (None, NO_ORIGIN))[1]

    def with_classes(self, value: Any, hinted: tuple[type, ...], place: Origin) -> Any:
        """Return an upgraded value in which untouched parts have their stored classes. A changed
        object keeps its class if it is one of `hinted`, and still valid for it. A new list or dict
        is compared with what was stored in its `place`.
        """
        plain, typed = self.origin_of(value)
        if plain is None and type(place[1]) is type(value):
            plain, typed = place
        before = parts_of(plain)
        has_shifted = isinstance(value, list | tuple) and len(value) < len(before)
        stored = {} if has_shifted else parts_of(typed, before)
        parts = {}
        for key, part in parts_of(value).items():
            parts[key] = self.with_classes(part, hinted, (before.get(key), stored.get(key)))
            if key in stored and _is_same(parts[key], before.get(key)):
                parts[key] = self._keep(stored[key])
        if plain is not None and _is_same(value, plain):
            return self._keep(typed)
        cls: Any = type(typed)
        if type(value) is StoredObject and isinstance(typed, hinted):
            with suppress(Exception):  # The user's validators may raise anything.
                validated = _check_of_class(cls)(parts)
                is_whole = lost_field(plain_of(value), plain_of(validated)) is None
                if is_whole and find_changed(plain_of(value), validated) is None:
                    _keep_attributes(validated, self._keep(typed), plain, value)
                    return with_dict_classes(validated, value)
        return _with_parts(value, parts)

    def _keep(self, typed: Any) -> Any:
        self._dropped.pop(id(typed), None)
        return typed

    def find_replaced(self, made: Iterable[type]) -> type | None:
        """Return the class of a stored object that a new dict may have replaced with a loss.
        Validation has `made` objects of some classes from new dicts.
        """
        bases = tuple(made)
        for stored in self._dropped.values():
            if isinstance(stored, bases) and (type(stored) not in bases or _exceeds_dict(stored)):
                return type(stored)
        return None


def _with_parts(value: Any, parts: dict[Any, Any]) -> Any:
    if type(value) in (list, tuple):
        return type(value)(parts.values())
    if type(value) is StoredObject or type(value) is dict:
        return parts
    return _refill(value, parts) if parts else value


def _refill(template: Any, items: dict[Any, Any]) -> Any:
    """Return a dict of the class of `template`, such as a `defaultdict`, with other items."""
    result = template.copy()
    result.clear()
    # `update` is no use here, because that of a `Counter` would add.
    for key, item in items.items():
        result[key] = item
    return result


def _rebuild(stored: Any) -> Any:
    """Return what validation makes of the plain form of an object, or None if that fails."""
    with suppress(Exception):  # A validator may raise anything, and may reject an old value.
        return _check_of_class(stored.__class__)(plain_of(stored))
    return None


def _find_own_attributes(stored: Any, rebuilt: Any) -> dict[str, Any]:
    """Return what is stored of an object beside its fields, unless validation derives that."""
    return {
        name: item
        for name, item in struct_of(stored.__class__).stored_attributes(stored).items()
        if not (hasattr(rebuilt, name) and are_equal(getattr(rebuilt, name), item))
    }


def _exceeds_dict(stored: Any) -> bool:
    """Return whether an object has more than its dict gives back, apart from nested objects."""
    rebuilt = _rebuild(stored)
    without_dicts = [cls for cls in find_classes(stored) if issubclass(cls, Enum | tuple)]
    has_lost_class = rebuilt is not None and lost_class(without_dicts, rebuilt) is not None
    return has_lost_class or bool(_find_own_attributes(stored, rebuilt))


def _keep_attributes(validated: Any, stored: Any, before: Any, after: Any) -> None:
    """Give a changed object the own attributes of the stored one, and its unset fields."""
    private = getattr(validated, "__pydantic_private__", None)
    for name, item in _find_own_attributes(stored, _rebuild(stored)).items():
        if private is not None:
            private[name] = item
        elif name not in after:
            object.__setattr__(validated, name, item)
    for key in before if hasattr(stored, "model_fields_set") else ():
        name = get_own_name(stored, key)
        is_unset = name not in stored.model_fields_set
        if is_unset and key in after and _is_same(after[key], before[key]):
            validated.model_fields_set.discard(name)


@cache
def _check_of_class(cls: Any) -> Callable[[Any], Any]:
    check = check_of(cls, keep_undeclared=True, by_name=True)
    return lambda value: check(use_own_names(value, cls))


def parts_of(value: Any, fields: Iterable[Any] = ()) -> dict[Any, Any]:
    """Return the items of a dict, a list or a tuple, or else those `fields` that it has."""
    if type(value) in DICTS or type(value) is StoredObject:
        return dict(value)
    if type(value) in (list, tuple):
        return dict(enumerate(value))
    names = {key: get_own_name(value, key) for key in fields if type(key) is str}
    parts = {key: get_field(value, name, _ABSENT) for key, name in names.items()}
    return {key: part for key, part in parts.items() if part is not _ABSENT}


def _is_same(value: Any, other: Any) -> bool:
    first = stored_form(value, any_class=True)
    second = stored_form(other, any_class=True)
    return type(first) is type(second) and first == second


def with_dict_classes(validated: Any, stored: Any) -> Any:
    """Return a validated value with the `defaultdict` objects and the like of the stored one, which
    a hint `dict[...]` turns into dicts.
    """
    are_lists = type(validated) is list and type(stored) is list
    if are_lists and len(validated) == len(stored):
        return [*map(with_dict_classes, validated, stored)]
    if isinstance(stored, dict) and type(validated) not in DICTS:
        attributes = attributes_of(validated)
        for key, part in stored.items():
            name = get_own_name(validated, key)
            if name in attributes:
                vars(validated)[name] = with_dict_classes(vars(validated)[name], part)
    if type(validated) not in DICTS or type(stored) not in DICTS:
        return validated
    items = {key: with_dict_classes(item, stored.get(key)) for key, item in validated.items()}
    return _refill(stored if type(validated) is dict else validated, items)


def lost_field(stored: Any, validated: Any) -> str | None:
    """Return the path of a field that `stored` has and `validated` lacks, or None."""
    if isinstance(stored, dict) and isinstance(validated, dict):
        if len(stored) == len(validated) and stored.keys() != validated.keys():
            is_converted = {*map(type, stored)} != {*map(type, validated)}  # such as "1" to 1
            if is_converted:
                validated = dict(zip(stored, validated.values(), strict=True))
        for key, value in stored.items():
            path = "" if key not in validated else lost_field(value, validated[key])
            if path is not None:
                return f".{key}{path}"
    elif isinstance(stored, list | tuple) and isinstance(validated, list | tuple):
        for index, pair in enumerate(zip(stored, validated, strict=False)):
            path = lost_field(*pair)
            if path is not None:
                return f"[{index}]{path}"
        if len(validated) < len(stored):
            return f"[{len(validated)}]"
    return None
