"""Puts new readers into a container in place of its iterators and files, or into a copy of it."""

from __future__ import annotations

from collections import OrderedDict, deque
from collections.abc import Callable, Mapping
from copy import copy
from typing import Any, NamedTuple

from holon_actors.flows._input_kinds import attributes_of, entries_of, is_input, kind_of
from holon_actors.util.flow_warnings import warn_once

# Takes `is_last`. None refers to its `Readers`, as a cycle would keep a generator open.
Maker = Callable[[bool], Any]

_ABSENT = object()
_SHIFTED = "%s: a branch has moved an iterator in its copy of a %s, so the original stays as it is"
_CONFLICT = (
    "%s: several branches have changed %s in their copies of a %s that has an iterator or a file,"
    " and the last change counts; pass that beside it"
)


class Container:
    """The `Maker` of a container. `makers` has those of its parts, by the id of the part.

    The first `in_place` readers get the container itself, and with None all do. The others get
    copies, which are appended to `copies`.
    """

    def __init__(
        self,
        value: Any,
        makers: dict[int, tuple[Any, Maker]],
        in_place: int | None,
        copies: list[Copy],
    ) -> None:
        self._value, self._makers, self._in_place, self._copies = value, makers, in_place, copies
        self._given: dict[Any, Any] = {}  # the latest readers in the container itself

    def __call__(self, is_last: bool) -> Any:
        value, entries = self._value, _snapshot(self._value)
        # What a reader has removed or replaced stays so.
        present = {id(part): self._makers.get(id(part)) for part in entries.values()}
        new = {key: (each[1](is_last), each[1]) for key, each in present.items() if each}
        changes = {key: new[id(part)][0] for key, part in entries.items() if id(part) in new}
        if self._in_place != 0 and all(entries[key] is part for key, part in changes.items()):
            return value
        if isinstance(value, tuple | frozenset):
            base: Any = tuple if isinstance(value, tuple) else frozenset
            return base.__new__(type(value), (entries | changes).values())
        if self._in_place == 0:
            _update(made := _copy_of(value), entries, changes)
            self._copies.append(Copy(value, made, _snapshot(made), changes))
            return made
        self._in_place, self._given = self._in_place and self._in_place - 1, changes
        self._makers = {id(each[0]): each for each in new.values()}
        _update(value, entries, changes)
        return value

    def has_other_input(self) -> bool:
        """Return whether a reader has replaced its iterator by one that may be reading it."""
        now = _snapshot(self._value)
        parts = (now[key] for key in self._given.keys() & now.keys())
        return any(id(part) not in self._makers and is_input(part) for part in parts)


class Copy(NamedTuple):
    """The copy of a container that a reader has got."""

    value: Any
    made: Any
    entries: dict[Any, Any]  # of the copy, when it was made or written back
    readers: dict[Any, Any]  # the entries that were replaced

    def write_back(self, label: str) -> None:
        """Make the changes in the original that the reader has made in the copy. What it has done
        to its readers is left out, as others still need theirs.
        """
        value, before, now = self.value, self.entries.copy(), _snapshot(self.made)
        self.entries.clear()
        self.entries.update(now)
        if isinstance(value, set):
            value -= {*before.values()} - {*now.values()}
            value |= {*now.values()} - {*before.values()}
            return
        keys = [at for at in before | now if before.get(at, _ABSENT) is not now.get(at, _ABSENT)]
        is_sequence = isinstance(value, list | deque)
        if is_sequence and not self.readers.keys().isdisjoint(keys):
            warn_once(_SHIFTED, label, type(value).__name__)
            return
        current = _snapshot(value) if keys else {}
        for key in (key for key in keys if key not in self.readers):
            if is_sequence and key not in before:
                value.append(now[key])
                continue
            if current.get(key, _ABSENT) is not before.get(key, _ABSENT):
                warn_once(_CONFLICT, label, repr(key), type(value).__name__)
            if key in now and (key in current or not is_sequence):
                _update(value, before, {key: now[key]})
            elif key in current:
                _remove(value, len(now) if is_sequence else key)


def _copy_of(value: Any) -> Any:
    cls: Any = type(value)
    if kind_of(cls) != "object":
        return copy(value)
    made = cls.__new__(cls)  # `copy` would run the code of the class, such as `__getattr__`
    _update(made, {}, attributes_of(value))
    return made


def _remove(container: Any, key: Any) -> None:
    if isinstance(container, list | dict | deque):
        del container[key]
    else:
        object.__delattr__(container, key)


def _snapshot(value: Any) -> dict[Any, Any]:
    is_object = not isinstance(value, list | tuple | dict | deque | set | frozenset)
    return attributes_of(value) if is_object else dict(entries_of(value))


def _update(container: Any, entries: Mapping[Any, Any], changes: Mapping[Any, Any]) -> None:
    for key, part in changes.items():
        if isinstance(container, set):
            container.remove(entries[key])
            container.add(part)
        elif isinstance(container, dict):  # a subclass may wrap its values, or be read-only
            base: Any = OrderedDict if isinstance(container, OrderedDict) else dict
            base.__setitem__(container, key, part)
        elif isinstance(container, list | deque):
            container[key] = part
        else:
            object.__setattr__(container, key, part)
