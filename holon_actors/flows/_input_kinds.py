"""Tells what a value is to a second reader: plain data, something that can be read only once, or a
container that may hold such a thing.

Of an ordinary object only the attributes themselves count, as it may refer to much else. It
*manages* those that are private or that its methods use, as a parser does its file: nothing may
rewind or replace them.
"""

from __future__ import annotations

import sys
from collections import ChainMap, UserDict, UserList, deque
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import suppress
from enum import Enum
from functools import lru_cache
from inspect import GEN_CREATED, getgeneratorstate, isgenerator, unwrap
from itertools import count, cycle, islice, repeat
from types import FunctionType, MappingProxyType, MemberDescriptorType
from typing import Any, NamedTuple

from holon_actors.flows._callables import names_in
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
_LOOKED_MAX = 20
_OF_ITEMS = ("posix", "fileinput", "encodings.", "pandas.")  # modules without cursors
_COMMANDS = ("send", "subscribe", "unsubscribe")
_WITH_INPUTS = {"argparse", "subprocess", "types"}  # of the standard library
_WITHOUT_INPUTS = {*sys.stdlib_module_names, "holon_actors", "holon_transports"} - _WITH_INPUTS
_OF_RECORDS = ("__init__", "__repr__", "__str__", "__eq__", "__ne__", "__hash__", "__annotate")
_NOT_COPIED = {"__del__", "__new__", "__getattr__", "__getattribute__", "__copy__", "__deepcopy__"}
_NOT_COPIED |= {"__reduce__", "__reduce_ex__", "__getstate__", "__setstate__"}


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
    return "object" if cls.__dictoffset__ or _layout_of(cls).slots else None


class _Layout(NamedTuple):
    slots: dict[str, Any]
    managed: frozenset[str] | None  # methods and the names they use; None if it cannot be copied


@lru_cache(1024)
def _layout_of(cls: Any) -> _Layout:
    bases = [base for base in cls.__mro__[:-1] if base.__module__ not in ("argparse", "types")]
    slots = {
        name: each
        for base in bases
        for name, each in vars(base).items()
        if type(each) is MemberDescriptorType and name != "__pydantic_fields_set__"
    }
    managed: set[str] = set()
    for name, member in (each for base in bases for each in vars(base).items()):
        if name in _NOT_COPIED:
            return _Layout(slots, None)
        method = member.fget if type(member) is property else member
        if type(method) is FunctionType and not name.startswith(_OF_RECORDS):
            managed.update([name], names_in(getattr(unwrap(method), "__code__", method.__code__)))
    return _Layout(slots, frozenset(managed))


def attributes_of(value: Any) -> dict[str, Any]:
    """Return the attributes of an object, without running its code."""
    cls: Any = type(value)
    found = {**object.__getattribute__(value, "__dict__")} if cls.__dictoffset__ else {}
    for name, slot in _layout_of(cls).slots.items():
        with suppress(AttributeError):  # it is not set
            found[name] = slot.__get__(value)
    return found


def entries_of(value: Any, most: int | None = None) -> Iterable[tuple[Any, Any]]:
    """Return the parts of a container that may be replaced, with their keys or positions."""
    cls: Any = type(value)
    if (kind := kind_of(cls)) == "items":
        # A copy, as another thread may change it.
        parts = [*islice(value.items() if issubclass(cls, dict) else value, most)]
        return parts if issubclass(cls, dict) else enumerate(parts)
    if kind == "fields":
        fields = attributes_of(value)
        fields.pop("__pydantic_private__", None)
        return fields.items()
    managed = _layout_of(cls).managed
    return [
        (name, part)
        for name, part in (() if managed is None else attributes_of(value).items())
        if _is_replaceable(part) and not (managed and (name in managed or name.startswith("_")))
    ]


def _is_replaceable(part: Any) -> bool:
    cls: Any = type(part)
    if (kind := kind_of(cls)) == "file":  # a pipe has to stay itself, or it could not be closed
        return is_input(part) and _position_of(part) is not None
    return kind in ("iterator", "upload") and cls not in _ENDLESS


def has_methods(cls: Any) -> bool:
    """Return whether an ordinary class is more than a record."""
    return _layout_of(cls).managed != frozenset()


def inputs_of(value: Any) -> list[Any]:
    """Return the iterators and files in an object, among the first values of its containers and
    records.
    """
    found = [*attributes_of(value).values()]
    for part in islice(found, _LOOKED_MAX):
        cls: Any = type(part)
        if (kind := kind_of(cls)) == "items":
            found += (each for _, each in entries_of(part, 10))
        elif kind == "fields" or (kind == "object" and not has_methods(cls)):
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
    except ValueError:  # it is closed
        return False
    except (OSError, AttributeError):
        return issubclass(cls, Iterator)
    except RuntimeError:  # a proxy without its object
        return False


def is_at_start(items: Any) -> bool:
    """Return whether an iterator or a file is known to be unread."""
    if type(items) in IN_MEMORY:
        return bool(items.__reduce__()[2:] == (0,))
    with suppress(AttributeError, OSError, ValueError, RuntimeError):
        return getgeneratorstate(items) == GEN_CREATED if isgenerator(items) else not items.tell()
    return False


def watched(items: Any) -> Callable[[], bool]:
    """Return what tells whether an iterator or a file may have been read since now."""
    at = _position_of(items)
    return lambda: not is_at_start(items) if at is None else _position_of(items) != at


def _position_of(file: Any) -> int | None:
    with suppress(AttributeError, OSError, ValueError, RuntimeError):
        return int(file.tell()) if hasattr(type(file), "__iter__") else None
    return None


def is_flat(value: Any) -> bool:
    """Return whether it is clear at once that a value has no iterator or file."""
    cls: Any = type(value)
    if cls is dict or cls is list or cls is tuple:
        if len(value) > 1000 or (cls is dict and has_input_as_key(value)):
            return False
        parts = value.values() if cls is dict else value
    elif (kind := kind_of(cls)) == "object":
        return SCALARS.issuperset(map(type, attributes_of(value).values())) or not (
            entries_of(value) or inputs_of(value)
        )
    elif kind == "fields":
        parts = attributes_of(value).values()
    else:
        return kind is None
    return SCALARS.issuperset(map(type, parts)) or not any(map(kind_of, map(type, parts)))


def has_input_as_key(value: dict[Any, Any]) -> bool:
    """Return whether the keys of a dict are iterators or files, to judge by the first."""
    key = next(iter(value), None)
    return type(key) is not str and is_input(key)
