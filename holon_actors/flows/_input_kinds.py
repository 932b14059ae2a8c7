"""Tells what a value is to a second reader: plain data, something that can be read only once, or a
container that may hold such a thing.

An ordinary object is a container only if it is a *record*: one without methods. Any other keeps
track of its own iterators and files, as a parser does, so nothing may rewind or replace them.
"""

from __future__ import annotations

import sys
from collections import ChainMap, UserDict, UserList, deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import suppress
from enum import Enum
from functools import lru_cache
from inspect import GEN_CREATED, getgeneratorstate, isgenerator
from itertools import count, cycle, islice, repeat
from types import GeneratorType, GetSetDescriptorType, MappingProxyType, MemberDescriptorType
from typing import Any

from holon_actors.flows._input_views import FileReader, Reader
from holon_actors.flows.inputs import CallArguments
from holon_actors.flows.results import Ok

SCALARS = frozenset({int, str, bool, float, bytes, type(None)})
IN_MEMORY = frozenset({type(iter([])), type(iter(())), type(iter(range(0)))})
READ_ONCE = ("iterator", "stream", "file")
DICT_VIEWS: dict[type, Callable[[Any], Any]] = {
    type({}.values()): dict.values,
    type({}.items()): dict.items,
    MappingProxyType: MappingProxyType,
}
_ENDLESS = (count, cycle, repeat)  # in an attribute, they are a source of ids and not an input
_DATA = (MemberDescriptorType, GetSetDescriptorType)
_LOOKED_MAX = 20
_OF_ITEMS = ("posix", "fileinput", "encodings.", "pandas.")  # modules without cursors
_COMMANDS = ("send", "subscribe", "unsubscribe")
_WITH_INPUTS = {"argparse", "subprocess", "types"}  # of the standard library
_WITHOUT_INPUTS = {*sys.stdlib_module_names, "holon_actors", "holon_transports"} - _WITH_INPUTS
_OF_RECORDS = ("__init__", "__repr__", "__str__", "__eq__", "__ne__", "__hash__", "__annotate")


@lru_cache(1024)
def kind_of(cls: Any) -> str | None:
    """Return one of `READ_ONCE`, "upload", "items", "fields" or "object". None for plain data."""
    if issubclass(cls, list | tuple | dict | deque | set | frozenset) or cls in DICT_VIEWS:
        return "items"
    if any(each.__module__ == "holon_actors.typed_values.files" for each in cls.__mro__):
        return "upload" if hasattr(cls, "_append") else None
    is_file = cls.__module__ in ("_io", "tempfile") or hasattr(cls, "seekable")
    if cls is FileReader or (is_file and hasattr(cls, "__iter__")):
        return "file"
    if issubclass(cls, Iterator | AsyncIterator):
        if issubclass(cls, Reader) or cls.__module__.startswith(_OF_ITEMS):
            return "iterator"
        if not any(hasattr(cls, name) for name in ("execute", "__enter__", "__aenter__")):
            return "iterator"
        # A connection or a subscription is passed on to be used, and not for its items.
        return None if any(hasattr(cls, name) for name in _COMMANDS) else "stream"
    has_fields = hasattr(cls, "__dataclass_fields__") or hasattr(cls, "__pydantic_fields__")
    if has_fields or issubclass(cls, (CallArguments, Ok, UserDict, UserList, ChainMap)):
        return "fields"
    is_plain = str(cls.__module__).partition(".")[0] in _WITHOUT_INPUTS
    if is_plain or issubclass(cls, type | Enum | BaseException | str | int | float):
        return None
    return "object" if cls.__dictoffset__ or _slots_of(cls) else None


@lru_cache(1024)
def _slots_of(cls: Any) -> dict[str, Any]:
    members = (each for base in cls.__mro__ for each in vars(base).items())
    slots = {name: each for name, each in members if type(each) is MemberDescriptorType}
    return {name: slots[name] for name in slots.keys() - {"__dict__", "__pydantic_fields_set__"}}


@lru_cache(1024)
def is_record(cls: Any) -> bool:
    """Return whether an ordinary class has no methods or properties."""
    bases = (base for base in cls.__mro__[:-1] if base.__module__ not in ("argparse", "types"))
    members = (each for base in bases for each in vars(base).items())
    return not any(
        hasattr(type(each), "__get__")
        and type(each) not in _DATA
        and not name.startswith(_OF_RECORDS)
        for name, each in members
    )


@lru_cache(1024)
def _has_own_dict(cls: Any) -> bool:
    members = (vars(base)["__dict__"] for base in cls.__mro__ if "__dict__" in vars(base))
    return type(next(members, None)) in _DATA


def attributes_of(value: Any) -> dict[str, Any]:
    """Return the attributes of an object, without running its code."""
    cls: Any = type(value)
    found: dict[str, Any] = {}
    if _has_own_dict(cls):
        found |= object.__getattribute__(value, "__dict__")
    for name, slot in _slots_of(cls).items():
        with suppress(AttributeError):  # it is not set
            found[name] = slot.__get__(value)
    return found


def entries_of(value: Any, most: int | None = None) -> Iterable[tuple[Any, Any]]:
    """Return the parts of a container that may be replaced, with their keys or positions. Of a
    record these are its inputs alone, as it may refer to much else.
    """
    cls: Any = type(value)
    if (kind := kind_of(cls)) == "items":  # a copy, as another thread may change it
        parts = [*islice(dict.items(value) if issubclass(cls, dict) else value, most)]
        return parts if issubclass(cls, dict) else enumerate(parts)
    fields = attributes_of(value) if kind == "fields" or is_record(cls) else {}
    fields.pop("__pydantic_private__", None)
    if kind == "fields":
        return fields.items()
    return [each for each in fields.items() if type(each[1]) not in SCALARS and _is_unused(each[1])]


def _is_unused(part: Any) -> bool:
    """Return whether an attribute is an input. A generator in use is rather a source of ids."""
    cls: Any = type(part)
    if (kind := kind_of(cls)) == "file":  # a pipe has to stay itself, or it could not be closed
        return is_input(part) and _position_of(part) is not None
    if cls is GeneratorType:
        return is_at_start(part)
    return kind in ("iterator", "upload") and cls not in _ENDLESS


def inputs_of(value: Any) -> list[Any]:
    """Return the iterators and files in an object, among the first values of its containers and
    records.
    """
    found = [*attributes_of(value).values()]
    for part in islice(found, _LOOKED_MAX):
        cls: Any = type(part)
        if (kind := kind_of(cls)) == "items":
            found += (each for _, each in entries_of(part, 10))
        elif kind == "fields" or (kind == "object" and is_record(cls)):
            found += attributes_of(part).values()
    inputs = (each for each in found if type(each) not in SCALARS and type(each) not in _ENDLESS)
    return [*filter(is_input, inputs)]


def is_input(value: Any) -> bool:
    """Return whether a value is an iterator, a cursor with rows, or a file that may be read."""
    cls: Any = type(value)
    if (kind := kind_of(cls)) == "stream":
        return not hasattr(cls, "execute") or getattr(value, "description", None) is not None
    if kind != "file":
        return kind == "iterator"
    try:
        is_open = not getattr(value, "closed", False)
        return bool(is_open and value.readable() and (value.seekable() or not value.writable()))
    except (OSError, AttributeError):
        return issubclass(cls, Iterator)
    except Exception:  # noqa: BLE001  # such as of a proxy without its object
        return False


def is_at_start(items: Any) -> bool:
    """Return whether an iterator or a file is known to be unread."""
    if type(items) in IN_MEMORY:
        return bool(items.__reduce__()[2:] == (0,))
    with suppress(Exception):
        return getgeneratorstate(items) == GEN_CREATED if isgenerator(items) else not items.tell()
    return False


def watched(items: Any) -> Callable[[], bool]:
    """Return what tells whether an iterator or a file may have been read since now."""
    at = _position_of(items)
    return lambda: not is_at_start(items) if at is None else _position_of(items) != at


def _position_of(file: Any) -> int | None:
    with suppress(Exception):
        return int(file.tell()) if hasattr(type(file), "__iter__") else None
    return None


def is_flat(value: Any) -> bool:
    """Return whether it is clear at once that a value has no iterator or file."""
    cls: Any = type(value)
    if cls is dict or cls is list or cls is tuple:
        if len(value) > 1000 or (cls is dict and has_input_as_key(value)):
            return False
        parts = value.values() if cls is dict else value
    elif (kind := kind_of(cls)) in ("fields", "object"):
        parts = attributes_of(value).values()
    else:
        return kind is None
    if SCALARS.issuperset(map(type, parts)) or not any(map(kind_of, map(type, parts))):
        return True
    return kind_of(cls) == "object" and not (entries_of(value) or inputs_of(value))


def has_input_as_key(value: dict[Any, Any]) -> bool:
    """Return whether the keys of a dict are iterators or files, to judge by the first."""
    key = next(iter(value), None)
    return type(key) is not str and is_input(key)
