"""Puts new readers into a container in place of its iterators and files, or into a copy of it."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Mapping
from copy import copy
from operator import is_
from typing import Any, NamedTuple

from holon_actors.flows._input_kinds import attributes_of, entries_of

# Takes `is_last`. None refers to its `Readers`, as a cycle would keep a generator open.
Maker = Callable[[bool], Any]

_ABSENT = object()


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

    def __call__(self, is_last: bool) -> Any:
        value, entries = self._value, _snapshot(self._value)
        # What a reader has removed or replaced stays so.
        present = {id(part): self._makers.get(id(part)) for part in entries.values()}
        new = {key: (each[1](is_last), each[1]) for key, each in present.items() if each}
        changes = {key: new[id(part)][0] for key, part in entries.items() if id(part) in new}
        if all(entries[key] is part for key, part in changes.items()):
            return value
        if isinstance(value, tuple | frozenset):
            base: Any = tuple if isinstance(value, tuple) else frozenset
            return base.__new__(type(value), (entries | changes).values())
        if self._in_place == 0:
            originals = {id(part): (part, entries[key]) for key, part in changes.items()}
            self._copies.append(Copy(value, made := copy(value), entries, originals))
        else:
            made, self._in_place = value, self._in_place and self._in_place - 1
            self._makers = {id(each[0]): each for each in new.values()}
        _update(made, entries, changes)
        return made


class Copy(NamedTuple):
    """The copy of a container that a reader has got."""

    value: Any
    made: Any
    entries: dict[Any, Any]  # of the value, when it was copied
    originals: dict[int, tuple[Any, Any]]  # by its id, each new part and the one that it replaces

    def write_back(self) -> None:
        """Make the changes in the original that the reader has made in the copy."""
        value, before, now = self.value, self.entries, _snapshot(self.made)
        now = {key: self.originals.get(id(part), (part, part))[1] for key, part in now.items()}
        changes = {key: part for key, part in now.items() if before.get(key, _ABSENT) is not part}
        if isinstance(value, set):
            value -= {*before.values()} - {*now.values()}
            value |= {*now.values()} - {*before.values()}
        elif isinstance(value, list | deque):
            if len(now) >= len(before) and all(map(is_, before.values(), now.values())):
                value.extend(changes.values())
            elif len(now) == len(before) <= len(value):
                _update(value, before, changes)
            else:
                value.clear()
                value.extend(now.values())
        else:
            _update(value, before, changes)
            for key in before.keys() - now.keys() & _snapshot(value).keys():
                (type(value).__delitem__ if isinstance(value, dict) else delattr)(value, key)


def _snapshot(value: Any) -> dict[Any, Any]:
    is_object = not isinstance(value, list | tuple | dict | deque | set | frozenset)
    return attributes_of(value) if is_object else dict(entries_of(value))


def _update(container: Any, entries: Mapping[Any, Any], changes: Mapping[Any, Any]) -> None:
    for key, part in changes.items():
        if isinstance(container, set):
            container.remove(entries[key])
            container.add(part)
        elif isinstance(container, list | dict | deque):
            container[key] = part
        else:
            object.__setattr__(container, key, part)
