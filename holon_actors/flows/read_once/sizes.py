"""Estimates the memory that the items in a buffer take.

Plain data and structs count by their size, and arrays and tables by the size that they report.
Any other object counts by its own size and that of its direct attributes. It counts as at least
`OBJECT_BYTES` if it or one of them can be closed, because open files and sockets are scarce.

A branch needs all items, so there an object counts as at most `OBJECT_BYTES`. A retry seldom needs
any, so there the objects within objects count too. They may lead to the whole program, and so count
as at most `OBJECT_BYTES` for each item.

`iterators.Buffer` keeps the items of an iterator for its next reader, and uses these sizes to stay
within its limit. A *struct* is a dataclass, a model or an object without methods.
"""

from __future__ import annotations

import gc
import os
import re
from collections.abc import Collection, Mapping, Sequence
from functools import lru_cache
from sys import getsizeof
from types import BuiltinFunctionType, FrameType, FunctionType, MethodType, ModuleType
from typing import Any

from holon_actors.flows.read_once.hints import SCALARS, is_simple
from holon_actors.flows.read_once.holders import is_holder
from holon_actors.flows.read_once.search import attributes_of, kind_of, parts_of

OBJECT_BYTES = 64 * 2**10
_HEADER_BYTES = 40  # The overhead of a string or a number, which does not count as data.
_SMALL_BYTES = 1_000  # a smaller value counts again in each item that has it
_PARTS_OF_PROGRAM = (ModuleType, FunctionType, MethodType, BuiltinFunctionType, FrameType)
_REPORTING_NAMES = ("estimated_size", "memory_usage", "nbytes", "getbands")


class ItemSizes:
    """Measures items. A part that several of them share, such as a table, counts only once."""

    def __init__(self, *, for_branches: bool) -> None:
        self._for_branches = for_branches
        self._counted: dict[int, Any] = {}  # The parts of all items that were measured, by id.
        self._latest: dict[int, Any] = {}  # The parts of the latest item, by id.

    def measure(self, item: Any) -> int:
        """Return the bytes that an item adds to the earlier ones."""
        if type(item) in SCALARS:
            return getsizeof(item)
        self._latest = {}
        objects: list[Any] = []
        total = self._measure_data([item], objects)
        if not objects:
            return total
        nested: list[Any] = []
        for value in filter(self._is_new, objects):
            size, attributes = _size_and_parts(value, None)
            size += self._measure_data(attributes, nested)
            total += min(size, OBJECT_BYTES) if self._for_branches else size
            if not attributes and not issubclass(type(value), _PARTS_OF_PROGRAM):
                # An object of C, such as an element of XML, has none.
                nested += gc.get_referents(value)
        return total if self._for_branches else total + self._measure_nested(nested)

    def _is_new(self, value: Any) -> bool:
        """Note a part of the latest item. Returns False if it has been counted before."""
        self._latest[id(value)] = value
        if id(value) in self._counted:
            return False
        self._counted[id(value)] = value
        return True

    def _measure_data(self, values: Collection[Any], objects: list[Any]) -> int:
        """Return the size of some values. The other objects in them are added to `objects`."""
        total = 0
        pending = list(values)
        while pending:
            value = pending.pop()
            cls: Any = type(value)
            if cls in SCALARS and getsizeof(value) < _SMALL_BYTES:
                total += max(getsizeof(value) - _HEADER_BYTES, 8)
                continue
            category = _category_of(cls)
            if category is None:
                objects.append(value)
            elif self._is_new(value):
                size, parts = _size_and_parts(value, category)
                total += size
                pending += parts
        return total

    def _measure_nested(self, values: list[Any]) -> int:
        """Return the size of what an item's objects hold, up to `OBJECT_BYTES`."""
        objects: list[Any] = []
        total = self._measure_data(values, objects)
        while objects and total < OBJECT_BYTES:
            value = objects.pop()
            if not issubclass(type(value), _PARTS_OF_PROGRAM) and self._is_new(value):
                parts = attributes_of(value).values() or gc.get_referents(value)
                total += getsizeof(value, 0) + self._measure_data(parts, objects)
        return min(total, OBJECT_BYTES)

    def forget_earlier_items(self) -> None:
        """Let go of all but the latest item."""
        self._counted = self._latest


def _size_and_parts(value: Any, category: str | None) -> tuple[int, Collection[Any]]:
    match category:
        case "container":
            return getsizeof(value), list(parts_of(value))
        case "struct":
            return getsizeof(value), attributes_of(value).values()
        case "row":
            return getsizeof(value), gc.get_referents(value)
        case "simple":
            return getsizeof(value), ()
        case "reporting":
            return _reported_size(value), ()
        case _:
            attributes = attributes_of(value).values()
            classes: set[Any] = {type(value), *map(type, attributes)}
            least = OBJECT_BYTES if any(map(_can_be_closed, classes)) else 0
            return max(getsizeof(value, 0), least), attributes


@lru_cache(1024)
def _category_of(cls: Any) -> str | None:
    kind = kind_of(cls)
    if kind in ("container", "struct"):
        return kind
    if is_simple(cls) or issubclass(cls, (type, bytearray, re.Match, os.DirEntry)):
        return "simple"
    if issubclass(cls, Sequence | Mapping) and not hasattr(cls, "nbytes"):
        return "row"  # Database drivers have such classes for their rows.
    if kind == "object" and is_holder(cls):
        return "struct"
    reports_size = any(hasattr(cls, name) for name in _REPORTING_NAMES)
    return "reporting" if reports_size or cls.__module__ == "mmap" else None


@lru_cache(1024)
def _can_be_closed(cls: Any) -> bool:
    if is_simple(cls):  # Before Python 3.13, a path has an `__exit__` that does nothing.
        return False
    # Only methods count, because `close` is also the name of a column in a table of prices.
    return any(callable(getattr(cls, name, None)) for name in ("close", "__exit__", "fileno"))


def _reported_size(value: Any) -> int:
    cls = type(value)
    if _is_mapped(value):
        return OBJECT_BYTES
    try:
        if hasattr(cls, "estimated_size"):  # Polars
            return int(value.estimated_size())
        if hasattr(cls, "memory_usage"):  # pandas, whose `__sizeof__` includes its strings
            return getsizeof(value)
        if hasattr(cls, "nbytes"):  # NumPy, Arrow and `memoryview`
            return int(value.nbytes)
        if hasattr(cls, "getbands"):  # Pillow, whose images may also hold a file
            return max(int(value.width * value.height * len(value.getbands())), OBJECT_BYTES)
    except Exception:  # noqa: BLE001  # The object may use such a name for another purpose.
        return OBJECT_BYTES
    return OBJECT_BYTES


def _is_mapped(value: Any) -> bool:
    """Return whether a value is a mapped file, or an array or a `memoryview` of one."""
    while hasattr(type(value), "nbytes"):
        value = value.obj if type(value) is memoryview else getattr(value, "base", None)
    return type(value).__module__ == "mmap"
