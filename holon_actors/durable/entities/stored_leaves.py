"""Keeps a validator from changing a stored value again, as one that hashes a password would.

An upgrade that changes a field has all of it validated. Its *leaves*, such as strings and numbers,
are the stored objects themselves unless the upgrade has replaced them, wherever it has moved them.
Telling them by their identity is a guess, and frozen for the reasons in `origins.py`.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime, time
from decimal import Decimal
from enum import Enum
from functools import cache
from typing import Any, NamedTuple

from holon_transports.errors import CodecError

from holon_actors.durable.codec import choices_of, hints_by_field, hints_within, values
from holon_actors.durable.entities.attributes import attributes_of

Path = tuple[Any, ...]  # the name of a field, and the keys and positions within it

INLINE = frozenset({str, float, bool, type(None)})
_NUMBERS_AND_TEXTS = (str, bytes, int, float, Decimal)
_SETS = (set, frozenset)
_SEQUENCES = (list, tuple, deque)


def _entries_of(value: Any) -> Iterable[tuple[Any, Any]]:
    if isinstance(value, dict):
        return value.items()
    if isinstance(value, _SETS):
        return ((None, each) for each in value)
    return enumerate(value) if isinstance(value, _SEQUENCES) else ()


def _has_field(value: Any, name: Any) -> bool:
    """Return whether an object keeps a value under a name."""
    return name in attributes_of(value) or name in getattr(value, "__slots__", ())


class StoredLeaves:
    """The leaves of a state without its classes, by identity."""

    def __init__(self) -> None:
        self._by_id: dict[int, tuple[Any, set[Path]]] = {}

    def add(self, value: Any, path: Path) -> None:
        """Note the leaves of a value."""
        if isinstance(value, (dict, *_SEQUENCES, *_SETS)):
            for key, part in _entries_of(value):
                self.add(part, (*path, key))
        elif type(value).__hash__ is not None:
            self._by_id.setdefault(id(value), (value, set()))[1].add(path)

    def paths_of(self, value: Any) -> Collection[Path]:
        """Return where a value was stored."""
        return self._by_id.get(id(value), (None, ()))[1]

    def are_in(self, value: Any) -> bool:
        """Return whether a value is a stored leaf, or has one."""
        return id(value) in self._by_id or any(self.are_in(each) for _, each in _entries_of(value))


class Forms(NamedTuple):
    """A value without its classes: before validation, after it, and after a second one."""

    given: Any
    once: Any
    twice: Any

    def part(self, key: Any) -> Forms:
        """Return the forms of a part. One that is missing equals no other."""
        parts = []
        for form in self:
            try:
                parts.append(form[key])
            except (LookupError, TypeError):
                parts.append(object())
        return Forms(*parts)


def are_equal(first: Any, second: Any) -> bool:
    """Compare two values, which may be NaN or arrays."""
    with suppress(Exception):
        if first == second:
            return True
    with suppress(CodecError):
        return values.dump(first, any_class=True) == values.dump(second, any_class=True)
    return False


@dataclass
class Restorer:
    """Puts stored leaves back into one validated field, where their hints have not changed. What a
    second validation leaves as it is stays, such as an order or a sum.
    """

    leaves: StoredLeaves
    alike: Collection[str] = ()  # the stored fields that had the hint of this one
    own: str | None = None  # its name, if the fields of its classes count as unchanged
    has_typed_dict: bool = False
    may_reorder: bool = False  # a validator, so that positions may be wrong
    has_doubt: bool = False  # another stored leaf may have changed

    def restored(self, found: Any, forms: Forms, path: Path, named: tuple[int, ...] = ()) -> Any:
        """Return a validated value with the stored leaves. `named` are the steps of `path` that
        decide the hint, unlike a position in a list.
        """
        given, cls, here = forms.given, type(found), (*named, len(path))
        if are_equal(forms.once, forms.twice):
            return found
        if isinstance(given, dict) and isinstance(found, dict):
            steps = here if self.has_typed_dict else named
            for key in given.keys() & found.keys():
                found[key] = self.restored(found[key], forms.part(key), (*path, key), steps)
        elif isinstance(given, dict) and all(_has_field(found, key) for key in given):
            for key in given:
                kept = self.restored(getattr(found, key), forms.part(key), (*path, key), here)
                object.__setattr__(found, key, kept)
        elif cls in _SEQUENCES and isinstance(given, _SEQUENCES) and len(found) == len(given):
            self.has_doubt |= self.may_reorder
            steps = here if cls is tuple else named
            parts = [
                self.restored(each, forms.part(at), (*path, at), steps)
                for at, each in enumerate(found)
            ]
            return deque(parts, found.maxlen) if cls is deque else cls(parts)
        elif _classes_of(found) == _classes_of(given) and self._stays(given, path, named):
            return given
        else:
            self.has_doubt |= self.leaves.are_in(given)
        return found

    def _stays(self, leaf: Any, path: Path, named: tuple[int, ...]) -> bool:
        if isinstance(leaf, _SETS):
            return all(self._stays(each, (*path, None), named) for each in leaf)
        paths = self.leaves.paths_of(leaf)
        if _is_shared(leaf):
            paths = [path] if path in paths else []
        return any(
            (was[0] in self.alike or (was[0] == self.own and named))
            and len(was) == len(path)
            and all(was[at] == path[at] for at in named)
            for was in paths
        )


def _classes_of(value: Any) -> tuple[type, set[type]]:
    return type(value), {type(each) for _, each in _entries_of(value)}


def _has_same_classes(stored: Any, found: Any) -> bool:
    """Return whether validation has converted no part of a value. It may have replaced some."""
    if type(stored) is not type(found):
        return False
    if isinstance(stored, datetime | time):
        return (stored.tzinfo is None) == (found.tzinfo is None)
    if not (isinstance(stored, (dict, *_SEQUENCES, *_SETS)) and found):
        return True
    if not {*map(type, stored)} <= {*map(type, found)}:
        return False
    if isinstance(stored, dict):
        return all(_has_same_classes(stored[key], found[key]) for key in stored.keys() & found)
    if isinstance(stored, _SETS):
        return not any(isinstance(each, tuple | frozenset) for each in stored)
    return all(map(_has_same_classes, stored, found))


def _is_shared(leaf: Any) -> bool:
    """Return whether Python may have one object for a value, whether it is stored or new."""
    if isinstance(leaf, int):
        return -5 <= leaf <= 1024
    return isinstance(leaf, str | bytes) and len(leaf) < 2


def stored_form(value: Any, *, any_class: bool = False) -> Any:
    """Return a value as the row of a state has it."""
    if type(value) in INLINE or (type(value) is int and value.bit_length() < 64):
        return value
    return values.dump(value, any_class=any_class)


def loaded_form(stored: Any, load: Callable[[bytes], Any]) -> Any:
    """Undo `stored_form`."""
    return load(stored) if type(stored) is bytes else stored


def plain_of(value: Any) -> Any:
    """Return a value without its classes."""
    return loaded_form(stored_form(value, any_class=True), values.load_untyped)


def with_untouched(
    validate: Callable[[Any], Any], found: Any, before: Any, after: Any, kept_places: set[str]
) -> Any:
    """Return a validated value in which the parts that an upgrade has left alone are as they were
    stored, unless validation derives them from what it has changed, as it does a sum. `before` and
    `after` are its plain forms around the upgrade. Fields that stay although they may be
    derived are added to `kept_places`, as "Class.field".
    """
    once = twice = earlier = object()
    with suppress(Exception):  # of a validator; the upgrade may be what makes the value valid
        if not are_equal(after, once := plain_of(found)):
            twice = plain_of(validate(plain_of(found)))
            earlier = plain_of(validate(plain_of(before)))
    return _untouched_in(
        found, Forms(before, earlier, object()), Forms(after, once, twice), "", kept_places
    )


def _untouched_in(
    found: Any, before: Forms, after: Forms, place: str, kept_places: set[str]
) -> Any:
    """`place` names the nearest field of a class around the value."""
    old, new = before.given, after.given
    if isinstance(old, dict) and isinstance(new, dict):
        for key in old.keys() & new.keys():
            forms = before.part(key), after.part(key)
            if isinstance(found, dict) and key in found:
                found[key] = _untouched_in(found[key], *forms, place, kept_places)
            elif _has_field(found, key):
                object.__setattr__(found, key, _untouched_field(found, key, *forms, kept_places))
        return found
    if type(found) is type(old) is type(new) is list and len(found) == len(new):
        items = {stored_form(plain_of(each), any_class=True) for each in found}
        kept = (at for at, each in enumerate(new) if stored_form(each, any_class=True) in items)
        if any(not are_equal(plain_of(found[at]), new[at]) for at in kept):  # a validator sorts
            return found
        for at, each in enumerate(found[: len(old)]):
            found[at] = _untouched_in(each, before.part(at), after.part(at), place, kept_places)
        return found
    is_scalar = type(found) is type(old) and isinstance(found, _NUMBERS_AND_TEXTS)
    is_untouched = is_scalar and are_equal(old, new)
    if is_untouched and not _follows_change(found, before, after, place, kept_places):
        return old
    return found


def _untouched_field(
    owner: Any, name: str, before: Forms, after: Forms, kept_places: set[str]
) -> Any:
    """Return a field of an object. Its hint may be new, so a conversion of its classes stays."""
    found, old, place = getattr(owner, name), before.given, f"{type(owner).__name__}.{name}"
    is_validated = type(after.once) is not object  # see `Forms.part`
    if is_validated and are_equal(old, after.given) and not are_equal(old, after.once):
        if isinstance(found, Enum):
            old = next((each for each in type(found) if are_equal(plain_of(each), old)), old)
        takes_none, is_typed_dict = _kind_of_field(owner.__class__, name)
        has_none = takes_none and (old is None or found is None)
        if has_none or (_has_same_classes(old, found) and not is_typed_dict):
            is_derived = _follows_change(plain_of(found), before, after, place, kept_places)
            return found if is_derived else old
    return _untouched_in(found, before, after, place, kept_places)


@cache
def _kind_of_field(cls: Any, name: str) -> tuple[bool, bool]:
    """Return whether a field takes None, and whether it has a `TypedDict`."""
    hint = hints_by_field(cls).get(name)
    return type(None) in choices_of(hint), has_typed_dict(hint)


def has_typed_dict(hint: Any) -> bool:
    """Return whether a hint has a `TypedDict`, at any depth."""
    return any(hasattr(each, "__total__") for each in hints_within(hint))


def _follows_change(
    found: Any, before: Forms, after: Forms, place: str, kept_places: set[str]
) -> bool:
    """Return whether validation derives an untouched value from what an upgrade has changed."""
    if are_equal(found, before.given) or are_equal(before.once, after.once):
        return False
    is_stable = are_equal(after.once, after.twice)
    if is_stable and are_equal(before.once, before.given):
        return True
    if place and (is_stable or not isinstance(found, str | bytes)):  # and not a salted hash
        kept_places.add(place)
    return False
