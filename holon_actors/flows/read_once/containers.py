"""Puts stand-ins into the containers around the inputs.

An *input* here is an iterator, a file or an upload. A *stand-in* is what one reader of it, such as
an attempt or a branch, gets in its place.

Readers that follow one another get the container itself. Branches need different stand-ins at the
same time, so each gets a shallow copy. A `BranchCopy` exchanges changes with its original, so that
no update is lost. What a branch does with the entries of its own stand-ins stays in its copy.
"""

from collections import OrderedDict, deque
from collections.abc import Collection, Mapping
from copy import copy
from enum import Enum
from operator import is_
from typing import Any

from holon_actors.flows.errors import FlowInputError
from holon_actors.flows.read_once.search import DICT_VIEWS, attributes_of, kind_of, parts_of

_ABSENT: Any = object()
_CONFLICT = (
    "{change} in a {cls} that holds an iterator or a file. Each branch has a copy of it, so an"
    " update would be lost; pass the iterator or the file beside it"
)


def entries_of(container: Any) -> dict[Any, Any]:
    """Return the parts of a container or an object, by key, index or name; of a set, by id."""
    cls: Any = type(container)
    if kind_of(cls) != "container":
        return attributes_of(container)
    if issubclass(cls, dict):
        return dict(dict.items(container))  # a subclass may wrap its values
    if issubclass(cls, set):
        return {id(part): part for part in list(container)}
    return dict(enumerate(parts_of(container)))


def _put(container: Any, key: Any, old: Any, new: Any) -> None:
    """Replace, add or remove an entry, even if the container is frozen or wraps its values."""
    cls = type(container)
    if issubclass(cls, set):
        container.discard(old)
        if new is not _ABSENT:
            container.add(new)
        return
    set_entry: Any = object.__setattr__
    delete_entry: Any = object.__delattr__
    for base in (dict, OrderedDict, list, deque):
        if issubclass(cls, base):
            set_entry = base.__setitem__
            delete_entry = base.__delitem__
    if new is _ABSENT:
        delete_entry(container, key)
    else:
        set_entry(container, key, new)


def copy_of(container: Any) -> Any:
    """Return a shallow copy of a container or an object."""
    cls: Any = type(container)
    if kind_of(cls) in ("container", "struct"):
        return copy(container)
    duplicate = cls.__new__(cls)
    for name, part in attributes_of(container).items():
        object.__setattr__(duplicate, name, part)  # `copy` would run the code of the class
    return duplicate


class Substitution:
    """Replaces the inputs of one value, for one reader.

    `stand_ins` has the replacement for each input, and `containers` the containers that lead to the
    inputs, both by id. A container may still hold the stand-in of an earlier reader. `earlier`, the
    `originals` of the earlier substitutions, leads from that stand-in back to its input.
    """

    def __init__(
        self,
        stand_ins: Mapping[int, Any],
        containers: Collection[int],
        earlier: Mapping[int, tuple[Any, Any]],
        *,
        in_place: bool,
    ) -> None:
        self._replacements = dict(stand_ins)
        self._containers = containers
        self._earlier = earlier
        self._in_place = in_place
        # By the id of each replacement: that replacement and its original.
        self.originals: dict[int, tuple[Any, Any]] = {}
        # For each mutable container: the original, the filled one, and the keys that were replaced.
        self.filled: list[tuple[Any, Any, list[Any]]] = []

    def apply(self, part: Any) -> Any:
        """Return a part with stand-ins in it. An input that occurs twice gets one stand-in."""
        _, original = self._earlier.get(id(part), (part, part))
        if id(original) not in self._replacements:
            if id(original) not in self._containers:
                return part
            self._replacements[id(original)] = self._fill(original)
        replacement = self._replacements[id(original)]
        self.originals[id(replacement)] = (replacement, original)
        return replacement

    def _fill(self, original: Any) -> Any:
        """Return a container with stand-ins in it: the container itself, a copy, or a new tuple."""
        cls: Any = type(original)
        is_immutable = issubclass(cls, tuple | frozenset) or cls in DICT_VIEWS
        result = original if self._in_place or is_immutable else copy_of(original)
        self._replacements[id(original)] = result  # a container may contain itself
        entries = entries_of(original)
        parts = {key: self.apply(part) for key, part in entries.items()}
        keys = [key for key in entries if parts[key] is not entries[key]]
        if is_immutable:
            return _rebuilt(cls, parts.values()) if keys else original
        for key in keys:
            _put(result, key, entries[key], parts[key])
        self.filled.append((original, result, keys))
        return result


def _rebuilt(cls: Any, parts: Collection[Any]) -> Any:
    if cls in DICT_VIEWS:
        return DICT_VIEWS[cls](*parts)
    base: Any = tuple if issubclass(cls, tuple) else frozenset
    return base.__new__(cls, parts)


class BranchCopy:
    """A container, and the copy that one branch has of it."""

    def __init__(
        self, original: Any, duplicate: Any, stand_ins: Collection[int], label: str
    ) -> None:
        self._original = original
        self._copy = duplicate
        self._stand_ins = stand_ins
        self._label = label
        # The entries that the original and the copy had when they last exchanged changes.
        self._in_original = entries_of(original)
        self._in_copy = entries_of(duplicate)

    def __len__(self) -> int:
        return len(self._in_copy)

    def write_back(self) -> None:
        """Repeat the branch's changes in the original. Raises `FlowInputError` for a conflict."""
        before = self._in_copy
        now = entries_of(self._copy)
        keys = _changed_keys(before, now)
        is_sequence = isinstance(self._copy, list | deque)
        has_moved_stand_in = any(self._is_own(before, key) for key in keys)
        if is_sequence and (has_moved_stand_in or len(now) < len(before)):
            self._check_only_stand_ins_moved(before, now)
            return
        current = entries_of(self._original) if keys else {}
        for key in keys:
            old = current.get(key, _ABSENT)
            new = now.get(key, _ABSENT)
            if is_sequence and key not in before:
                self._original.append(new)
            elif not self._is_own(before, key):
                is_conflict = old is not self._in_original.get(key, _ABSENT)
                if is_conflict and not _is_same_flag(old, new):
                    raise self._conflict(f"branches have changed {key!r} at the same time")
                if old is not new:
                    _put(self._original, key, old, new)
                self._in_original[key] = new
        self._in_copy = now

    def refresh(self) -> None:
        """Repeat in the copy what other branches have changed in a dict or an object."""
        if isinstance(self._copy, list | deque | set):
            return
        now = entries_of(self._original)
        in_copy = entries_of(self._copy)
        for key in _changed_keys(self._in_original, now):
            old = in_copy.get(key, _ABSENT)
            # A thread or a task of this branch may have changed the entry too.
            if old is self._in_copy.get(key, _ABSENT) and not self._is_own(in_copy, key):
                new = now.get(key, _ABSENT)
                if old is not new:
                    _put(self._copy, key, old, new)
                self._in_original[key] = self._in_copy[key] = new

    def _is_own(self, entries: dict[Any, Any], key: Any) -> bool:
        """Return whether the entry under `key` is one of this branch's stand-ins."""
        return id(entries.get(key, _ABSENT)) in self._stand_ins

    def _check_only_stand_ins_moved(self, before: dict[Any, Any], now: dict[Any, Any]) -> None:
        """Raise `FlowInputError` if a branch has changed more of a list than its own stand-ins."""
        old = [part for part in before.values() if id(part) not in self._stand_ins]
        new = [part for part in now.values() if id(part) not in self._stand_ins]
        if len(old) != len(new) or not all(map(is_, old, new)):
            raise self._conflict("a branch has inserted, removed or moved items")

    def _conflict(self, change: str) -> FlowInputError:
        reason = _CONFLICT.format(change=change, cls=type(self._original).__name__)
        return FlowInputError(self._label, None, reason)


def _changed_keys(before: dict[Any, Any], now: dict[Any, Any]) -> list[Any]:
    return [key for key in before | now if before.get(key, _ABSENT) is not now.get(key, _ABSENT)]


def _is_same_flag(one: Any, other: Any) -> bool:
    """Return whether two branches have set an entry to the same flag, such as True or "done", which
    is no conflict. Equal numbers do not count: both branches may have added 1 to a counter.
    """
    is_flag = one is None or one is _ABSENT or isinstance(one, bool | str | Enum)
    return is_flag and one is other
