"""Searches much data for iterators and files, in a time that grows with the work.

Many inputs may lead to the same large table or graph. Searching it for each would take the product
of both sizes, so each has a budget. Beyond that it is skipped, which is logged.
"""

from __future__ import annotations

import gc
import sys
from collections import deque
from itertools import compress, islice
from typing import Any

from holon_actors.flows._input_kinds import (
    READ_ONCE,
    entries_of,
    is_at_start,
    is_flat,
    is_input,
    kind_of,
)
from holon_actors.flows.errors import FlowInputError
from holon_actors.util.flow_warnings import warn_once

_TABLES_MAX = 32
_BUDGET = 5_000_000  # values, for the searches of one table
_BUDGET_PER_USE = 100
_SEARCHED_MIN = 2_000  # values; fewer are searched each time
_COST_OF_LEVEL = 20  # in values
_REPEATED = (
    "%s: the same large %s is passed again and again, and is no longer searched each time for"
    " iterators and files. Put none into it, or pass it as a resource or in a closure"
)
_MISSED = (
    "an iterator or a file was put into a large container that is passed again and again, so"
    " earlier readers may have got only a part of it; pass it beside that container"
)


class Search:
    """Searches one value after the other, and skips what too many of them have had in common."""

    def __init__(self) -> None:
        self.searched = 0  # values, by the latest search
        self._budget = _BUDGET
        self._sample: list[int] = []  # the ids of some containers of the latest large search
        # Containers by id. They are kept, so that no others get their ids.
        self._latest: dict[int, Any] = {}  # of that search, if the one before it had some of them
        self._skipped: dict[int, Any] = {}

    def finds_in(self, item: Any, label: str) -> bool:
        """Return whether an item has an iterator or a file."""
        if is_flat(item):
            return False
        return bool(self.inputs_in([item], label))

    def inputs_in(self, parts: list[Any], label: str) -> list[Any]:
        """Return the iterators and files in some values."""
        found, self.searched = [], 0
        seen: dict[int, Any] = {}
        while classes := set(filter(kind_of, set(map(type, parts)))):  # by level, for speed
            self.searched += len(parts) + _COST_OF_LEVEL
            parts = [*compress(parts, map(classes.__contains__, map(type, parts)))]
            new = dict(zip(map(id, parts), parts, strict=True))
            if skipped := (new.keys() & self._skipped.keys() if seen else set()):
                warn_once(_REPEATED, label, "container")
            for key in skipped | (new.keys() & seen.keys()):
                del new[key]
            seen.update(new)
            if read := {cls for cls in classes if kind_of(cls) in READ_ONCE}:
                found += [new.pop(key) for key in [*new] if type(new[key]) in read]
            parts = _parts_of(new, classes)
        self.searched += len(parts)
        if not (found := [*filter(is_input, found)]) and self.searched >= _SEARCHED_MIN:
            self._note(seen)
        return found

    def _note(self, seen: dict[int, Any]) -> None:
        """Note the containers of a large search that has found nothing."""
        again = {key: seen[key] for key in seen.keys() & self._latest.keys()}
        sizes = (len(each) if type(each) in (list, dict, tuple) else 10 for each in again.values())
        is_alike = any(map(seen.__contains__, self._sample))
        if (cost := sum(sizes)) >= _SEARCHED_MIN // 10:
            self._budget -= max(cost, self.searched * len(again) // len(seen))
        elif self._latest or not is_alike:
            self._budget = _BUDGET
        self._sample, self._latest = [*islice(reversed(seen), 32)], seen if is_alike else {}
        if self._budget < 0:
            self._skipped |= again

    def release(self) -> None:
        """Let go of all containers."""
        self._latest, self._skipped = {}, {}


def _parts_of(containers: dict[int, Any], classes: set[type]) -> list[Any]:
    if not (plain := {cls for cls in classes if kind_of(cls) == "object"}):
        return gc.get_referents(*containers.values())
    objects = [each for each in containers.values() if type(each) in plain]
    others = (each for each in containers.values() if type(each) not in plain)
    return gc.get_referents(*others) + [part for each in objects for _, part in entries_of(each)]


class _Table:
    """A large container that was plain, and has come again."""

    def __init__(self, part: Any, budget: int) -> None:
        self.part, self.length = part, len(part)
        self.budget = budget  # values that may still be searched in it
        self.was_skipped = False  # since its last whole search

    def appended(self) -> list[Any]:
        items = self.part.values() if isinstance(self.part, dict) else self.part
        added = 0 if isinstance(items, set | frozenset) else max(len(items) - self.length, 0)
        return [*islice(reversed(items), added)] if added else []


class _Tables:
    """Limits the searches of containers that come again and again, such as a table that all items
    of a `map` share. Beyond its budget, one is searched at intervals, and in between only for what
    is appended. An iterator that is found too late is an error.

    A list or dict has no weak references. So one is kept from its second search on, and only until
    nothing else refers to it at a later search, or until the next full garbage collection.
    """

    def __init__(self) -> None:
        self._seen_once: deque[int] = deque(maxlen=_TABLES_MAX)
        self._known: dict[int, _Table] = {}  # by id
        self._spent: dict[int, int] = {}  # lengths by id: no budget at the last collection
        self._search = Search()  # of all else, such as the nodes of one graph

    def has_hidden(self, parts: list[Any], label: str) -> bool:
        """Return whether some containers have an iterator or a file."""
        tables = {id(part): table for part in parts if (table := self._known.get(id(part)))}
        others = [part for part in parts if id(part) not in tables]
        appended = [each for table in tables.values() for each in table.appended()]
        if self._search.inputs_in(others + appended, label):
            return True
        self._note(others, self._search.searched)
        return any(self._has_hidden(table, label) for table in tables.values())

    def _has_hidden(self, table: _Table, label: str) -> bool:
        table.length = len(table.part)
        if table.budget <= 0:
            table.budget += _BUDGET_PER_USE
            table.was_skipped = True
            warn_once(_REPEATED, label, type(table.part).__name__)
            return False
        search = Search()
        if found := search.inputs_in([table.part], label):
            self._known.pop(id(table.part), None)
            if table.was_skipped and not all(map(is_at_start, found)):
                raise FlowInputError(label, None, _MISSED)
        table.budget += _BUDGET_PER_USE - search.searched
        table.was_skipped = False
        return bool(found)

    def _note(self, parts: list[Any], searched: int) -> None:
        """Note parts that are plain, after a search through a number of values."""
        for key, table in self._known.copy().items():
            if sys.getrefcount(table.part) <= 2:  # of the table, and of the call
                self._known.pop(key, None)
        if searched < _SEARCHED_MIN:
            return
        if self._on_collection not in gc.callbacks:
            gc.callbacks.append(self._on_collection)
        for part in parts[:_TABLES_MAX]:
            if not isinstance(part, list | tuple | dict | deque | set | frozenset):
                continue
            if (key := id(part)) not in self._seen_once:
                self._seen_once.append(key)
            elif len(self._known) < _TABLES_MAX:
                is_spent = self._spent.pop(key, None) == len(part)
                self._known[key] = _Table(part, 0 if is_spent else _BUDGET)

    def _on_collection(self, phase: str, info: dict[str, int]) -> None:
        if info["generation"] == 2 and phase == "start":
            self._search.release()
            known, self._known = self._known, {}
            self._spent = {key: table.length for key, table in known.items() if table.budget <= 0}


tables = _Tables()
