"""Keeps a validator from changing a stored value again, as one that hashes a password would.

An upgrade that changes a field has all of it validated. Its *leaves*, such as strings and numbers,
are the stored objects themselves unless the upgrade has replaced them, wherever it has moved them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any, NamedTuple

from holon_transports.errors import CodecError

from holon_actors.durable.codec import values
from holon_actors.durable.entities.attributes import attributes_of

Path = tuple[Any, ...]  # the name of a field, and the keys and positions within it

_SETS = (set, frozenset)
_SEQUENCES = (list, tuple, deque)


def _entries_of(value: Any) -> Iterable[tuple[Any, Any]]:
    if isinstance(value, dict):
        return value.items()
    if isinstance(value, _SETS):
        return ((None, each) for each in value)
    return enumerate(value) if isinstance(value, _SEQUENCES) else ()


def has_field(value: Any, name: Any) -> bool:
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
        elif isinstance(given, dict) and all(has_field(found, key) for key in given):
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


def has_same_classes(stored: Any, found: Any) -> bool:
    """Return whether validation has converted no part of a value. It may have replaced some."""
    if type(stored) is not type(found):
        return False
    if not (isinstance(stored, (dict, *_SEQUENCES, *_SETS)) and found):
        return True
    parts, others = ([each for _, each in _entries_of(value)] for value in (stored, found))
    has_keys = not isinstance(stored, dict) or {*map(type, stored)} <= {*map(type, found)}
    is_kept = has_keys and {*map(type, parts)} <= {*map(type, others)}
    pairs = (pair for pair in zip(parts, others, strict=False) if type(pair[0]) is type(pair[1]))
    return is_kept and all(has_same_classes(*pair) for pair in pairs)


def _is_shared(leaf: Any) -> bool:
    """Return whether Python may have one object for a value, whether it is stored or new."""
    if isinstance(leaf, int):
        return -5 <= leaf <= 1024
    return isinstance(leaf, str | bytes) and len(leaf) < 2
