"""Tells what a value is to a second reader: plain data, something that can be read only once, or a
container that may hold such a thing.
"""

from __future__ import annotations

import gc
import os
import sys
from collections import ChainMap, UserDict, UserList, deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Mapping, MutableMapping
from contextlib import suppress
from enum import Enum
from functools import lru_cache, partial
from inspect import GEN_CREATED, getgeneratorstate, isgenerator
from itertools import count, cycle, islice, repeat
from operator import length_hint
from types import (
    BuiltinMethodType,
    FunctionType,
    GeneratorType,
    MappingProxyType,
    MemberDescriptorType,
    MethodType,
    MethodWrapperType,
)
from typing import Any
from weakref import ProxyTypes

from holon_actors.flows._input_classes import (
    DATA_DESCRIPTORS,
    ITERATING,
    can_return,
    is_record,
    usage_in,
)
from holon_actors.flows._input_files import FileReader
from holon_actors.flows._input_views import Reader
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
_CALLABLES = (FunctionType, MethodType, BuiltinMethodType, MethodWrapperType, partial)
_CONTAINERS_MAX, _OBJECTS_MAX = 30, 8  # that are looked at within an object
_OF_ITEMS = ("posix", "fileinput", "encodings.", "pandas.")  # modules without cursors
_CLOSING = ("close", "aclose", "__exit__", "__aexit__")
_COMMANDS = ("send", "subscribe", "unsubscribe")
_WITH_INPUTS = {"argparse", "concurrent", "contextlib", "subprocess", "types", "urllib", "wave"}
_WITHOUT_INPUTS = {*sys.stdlib_module_names, "holon_actors", "holon_transports"} - _WITH_INPUTS


@lru_cache(1024)
def kind_of(cls: Any) -> str | None:
    """Return one of `READ_ONCE`, "upload", "items", "fields" or "object". None for plain data."""
    if issubclass(cls, list | tuple | dict | deque | set | frozenset) or cls in DICT_VIEWS:
        return "items"
    if any(each.__module__ == "holon_actors.typed_values.files" for each in cls.__mro__):
        return "upload" if hasattr(cls, "_append") else None
    is_file = cls.__module__ in ("_io", "tempfile") or hasattr(cls, "seekable")
    if issubclass(cls, FileReader) or (is_file and hasattr(cls, "__iter__")):
        return "file"
    if issubclass(cls, Iterator | AsyncIterator) and cls not in ProxyTypes:
        if issubclass(cls, Reader) or cls.__module__.startswith(_OF_ITEMS):
            return "iterator"
        if not any(hasattr(cls, name) for name in ("execute", "__enter__", "__aenter__")):
            return "iterator"
        # A connection or a subscription is passed on to be used, and not for its items.
        return None if any(hasattr(cls, name) for name in _COMMANDS) else "stream"
    has_fields = hasattr(cls, "__dataclass_fields__") or hasattr(cls, "__pydantic_fields__")
    if has_fields or issubclass(cls, (CallArguments, Ok, UserDict, UserList, ChainMap)):
        return "fields"
    # The body of a response in aiohttp, or a cursor that is no iterator, as before psycopg 3.3.
    if hasattr(cls, "readany") or all(hasattr(cls, name) for name in ("fetchall", "__iter__")):
        return "stream"
    is_plain = cls not in _CALLABLES and str(cls.__module__).partition(".")[0] in _WITHOUT_INPUTS
    if is_plain or issubclass(cls, type | Enum | BaseException | str | int | float):
        return None
    return "object" if cls in _CALLABLES or cls.__dictoffset__ or _slots_of(cls) else None


@lru_cache(1024)
def _slots_of(cls: Any) -> dict[str, Any]:
    members = (each for base in cls.__mro__ for each in vars(base).items())
    slots = {name: each for name, each in members if type(each) is MemberDescriptorType}
    return {name: slots[name] for name in slots.keys() - {"__dict__", "__pydantic_fields_set__"}}


@lru_cache(1024)
def _has_own_dict(cls: Any) -> bool:
    members = (vars(base)["__dict__"] for base in cls.__mro__ if "__dict__" in vars(base))
    return type(next(members, None)) in DATA_DESCRIPTORS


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
    record or a wrapper these are its inputs alone, as it may refer to much else.
    """
    cls: Any = type(value)
    if (kind := kind_of(cls)) == "items":  # a copy, as another thread may change it
        parts = [*islice(dict.items(value) if issubclass(cls, dict) else value, most)]
        return parts if issubclass(cls, dict) else enumerate(parts)
    if kind == "fields":
        return [each for each in attributes_of(value).items() if each[0] != "__pydantic_private__"]
    if not is_record(cls):
        return _wrapped_by(value)
    fields = attributes_of(value).items()
    return [each for each in fields if type(each[1]) not in SCALARS and _is_unused(each[1])]


def _wrapped_by(value: Any) -> list[tuple[str, Any]]:
    """Return the inputs that an object passes on, if nothing else in it can change with that."""
    cls: Any = type(value)
    users, is_stateless = usage_in(cls)
    parts = attributes_of(value).items() if is_stateless else ()
    used = [(name, part) for name, part in parts if name in users and not _is_constant(part)]
    has_iterator = any(_position_of(part) is None for _, part in used)
    if has_iterator and any(hasattr(cls, name) for name in _CLOSING):
        return []  # a reader could not close its iterator
    return used if all(_is_passed_on(part, users[name]) for name, part in used) else []


def _is_constant(part: Any) -> bool:
    cls = type(part)
    return cls in SCALARS or (issubclass(cls, Mapping) and not issubclass(cls, MutableMapping))


def _is_passed_on(part: Any, users: set[str]) -> bool:
    """Return whether an attribute is an input, and the methods that use it only read it."""
    cls: Any = type(part)
    if kind_of(cls) == "file":
        return not users.isdisjoint((*ITERATING, "read")) and _is_replaceable(part)
    is_special = all(name.startswith("__") for name in users)
    return is_special and not users.isdisjoint(ITERATING) and _is_replaceable(part)


def _is_unused(part: Any) -> bool:
    """Return whether an attribute is an input. A generator in use is rather a source of ids."""
    return _is_replaceable(part) and (type(part) is not GeneratorType or is_at_start(part))


def _is_replaceable(part: Any) -> bool:
    cls: Any = type(part)
    if (kind := kind_of(cls)) == "file":  # a pipe has to stay itself, or it could not be closed
        return is_input(part) and _position_of(part) is not None
    return kind in ("iterator", "upload") and not _is_endless(part)


def _is_endless(items: Any) -> bool:
    cls = type(items)
    if cls is map:
        return all(map(_is_endless, items.__reduce__()[1][1:]))
    if cls is not GeneratorType:
        return cls in _ENDLESS and length_hint(items, -1) < 0
    if items.__name__ == "<genexpr>" and items.gi_frame is not None:
        return _is_endless(items.gi_frame.f_locals.get(".0"))  # what its loop iterates over
    return not can_return(items.gi_code)


def inputs_of(value: Any) -> list[Any]:
    """Return the iterators and files in an object or a function, and in its nearest parts."""
    containers, found, objects = [value], [], 0
    for container in islice(containers, _CONTAINERS_MAX):
        for part in _parts_of(container):
            cls: Any = type(part)
            if cls in SCALARS or (kind := kind_of(cls)) is None:
                continue
            if kind in READ_ONCE:
                found += [part] if cls not in _ENDLESS and is_input(part) else []
            elif kind != "object" or (objects := objects + 1) <= _OBJECTS_MAX:
                containers.append(part)
    return found


def _parts_of(value: Any) -> Iterable[Any]:
    cls: Any = type(value)
    if cls is FunctionType:  # without its globals
        return gc.get_referents(*value.__closure__ or (), value.__defaults__, value.__kwdefaults__)
    if cls in _CALLABLES:
        return gc.get_referents(value)
    if kind_of(cls) == "items":
        return [each for _, each in entries_of(value, _CONTAINERS_MAX)]
    return attributes_of(value).values()


def watched_for_loss(value: Any) -> Callable[[], bool]:
    """Return what tells whether an iterable object has surely given away items of its iterator
    since now, and has kept nothing but numbers, as a progress bar does.
    """

    def content() -> list[object]:
        return [
            None if type(each) in (int, float, bool) else (id(each), _size_of(each))
            for each in attributes_of(value).values()
        ]

    cls: Any = type(value)
    users, unread = usage_in(cls).users, list[Any]()
    for name, part in attributes_of(value).items():
        if users.get(name, set()).isdisjoint(ITERATING) or _is_constant(part) or callable(part):
            continue
        if not (_is_replaceable(part) and _position_of(part) is None):
            return lambda: False  # it may keep the items there, or rewind a file
        unread += filter(is_at_start, [part])
    before = content() if unread else None
    return lambda: not all(map(is_at_start, unread)) and content() == before


def _size_of(value: Any) -> int | None:
    return len(value) if issubclass(type(value), list | dict | deque | set | bytearray) else None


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


def is_cursor(value: Any) -> bool:
    """Return whether a value is a sync iterator over the rows of a query, for which a `Reader` can
    stand. The functions of psycopg2 take only its own cursors.
    """
    cls = value.__class__
    if kind_of(cls) != "stream" or not hasattr(cls, "__next__") or not hasattr(cls, "fetchall"):
        return False
    return is_input(value) and not any("psycopg2" in each.__module__ for each in cls.__mro__)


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


def watched_for_bypass(file: Any) -> Callable[[], bool] | None:
    """Return what tells whether the descriptor of an unread compressed file has moved by itself."""
    with suppress(Exception):
        if type(file).__module__ in ("gzip", "bz2", "lzma") and not file._buffer.raw.tell():
            position = partial(os.lseek, file.fileno(), 0, os.SEEK_CUR)
            at = position()
            return lambda: not (file.closed or file._buffer.raw.tell()) and position() != at
    return None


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
    elif cls in _CALLABLES:
        return not inputs_of(value)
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
