"""Keeps a validator from changing a stored value again, as one that hashes a password would.

An upgrade that changes a field has all of it validated. Its *leaves*, such as strings and numbers,
are the stored objects themselves unless the upgrade has replaced them, wherever it has moved them.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Collection, Iterable
from dataclasses import dataclass
from typing import Any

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


@dataclass
class Restorer:
    """Puts stored leaves back into one validated field, where their hints have not changed."""

    leaves: StoredLeaves
    alike: Collection[str] = ()  # the stored fields that had the hint of this one
    own: str | None = None  # its name, if the fields of its classes count as unchanged
    has_typed_dict: bool = False
    has_doubt: bool = False  # another stored leaf was changed

    def restored(self, found: Any, given: Any, path: Path, named: tuple[int, ...] = ()) -> Any:
        """Return what validation has made of `given`, with the stored leaves. `named` are the steps
        of `path` that decide the hint, unlike a position in a list.
        """
        here = (*named, len(path))
        if isinstance(given, dict):
            for key, part in given.items():
                if isinstance(found, dict) and key in found:
                    steps = here if self.has_typed_dict else named
                    found[key] = self.restored(found[key], part, (*path, key), steps)
                elif has_field(found, key):
                    kept = self.restored(getattr(found, key), part, (*path, key), here)
                    object.__setattr__(found, key, kept)
            return found
        if type(found) in _SEQUENCES and isinstance(given, _SEQUENCES) and len(found) == len(given):
            steps = here if type(found) is tuple else named
            pairs = enumerate(zip(found, given, strict=True))
            parts = [self.restored(*pair, (*path, at), steps) for at, pair in pairs]
            return deque(parts, found.maxlen) if type(found) is deque else type(found)(parts)
        if type(found) in _SETS and isinstance(given, (list, *_SETS)):
            changed = [each for each in given if self.leaves.paths_of(each) and each not in found]
            is_kept = changed and all(self._stays(each, (*path, None), named) for each in given)
            if is_kept and {*map(type, found)} == {*map(type, given)}:
                return type(found)(given)
            self.has_doubt |= bool(changed)
        elif type(found) is type(given) and self.leaves.paths_of(given) and found != given:
            if self._stays(given, path, named):
                return given
            self.has_doubt = True
        return found

    def _stays(self, leaf: Any, path: Path, named: tuple[int, ...]) -> bool:
        paths = self.leaves.paths_of(leaf)
        if _is_shared(leaf):
            paths = [path] if path in paths else []
        return any(
            (was[0] in self.alike or (was[0] == self.own and named))
            and len(was) == len(path)
            and all(was[at] == path[at] for at in named)
            for was in paths
        )


def _is_shared(leaf: Any) -> bool:
    """Return whether Python may have one object for a value, whether it is stored or new."""
    if isinstance(leaf, int):
        return -5 <= leaf <= 1024
    return isinstance(leaf, str | bytes) and len(leaf) < 2
