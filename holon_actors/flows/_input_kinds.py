"""Tells what a value is to a second reader: plain data, something that can be read only once, or a
container that may hold such a thing.

Any object is a container of its attributes, except for those that its own methods use. The object
keeps track of these itself, as a parser does of its file, so nothing may rewind or replace them.
"""

from __future__ import annotations

import sys
from collections import deque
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
_OF_ITEMS = ("posix", "fileinput", "encodings.", "pandas.")  # modules without cursors
_COMMANDS = ("send", "subscribe", "unsubscribe")
_WITH_INPUTS = {"argparse", "collections", "subprocess", "types"}  # of the standard library
_WITHOUT_INPUTS = {*sys.stdlib_module_names, "holon_actors", "holon_transports"} - _WITH_INPUTS
_LIKE_PUBLIC = ("__call__", "__enter__", "__exit__", "__aenter__", "__aexit__")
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
    if has_fields or cls in (CallArguments, Ok):
        return "fields"
    is_plain = str(cls.__module__).partition(".")[0] in _WITHOUT_INPUTS
    if is_plain or issubclass(cls, type | Enum | BaseException | str | int | float):
        return None
    return "object" if cls.__dictoffset__ or _layout_of(cls).slots else None


class _Layout(NamedTuple):
    slots: dict[str, Any]
    managed: frozenset[str] | None  # the names that methods use; None if it cannot be copied


@lru_cache(1024)
def _layout_of(cls: Any) -> _Layout:
    bases = [base for base in cls.__mro__[:-1] if base.__module__ not in ("collections", "types")]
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
        if type(method) is FunctionType and (not name.startswith("__") or name in _LIKE_PUBLIC):
            names = {*names_in(getattr(unwrap(method), "__code__", method.__code__))}
            managed.update(names if len(names) > 1 else ())  # with one name, it only hands it out
    return _Layout(slots, frozenset(managed))


def attributes_of(value: Any) -> dict[str, Any]:
    """Return the attributes of an object, without running its code."""
    cls: Any = type(value)
    found = {**object.__getattribute__(value, "__dict__")} if cls.__dictoffset__ else {}
    for name, slot in _layout_of(cls).slots.items():
        with suppress(AttributeError):  # it is not set
            found[name] = slot.__get__(value)
    return found


def entries_of(value: Any) -> Iterable[tuple[Any, Any]]:
    """Return the parts of a container that may be replaced, with their keys or positions."""
    cls: Any = type(value)
    if (kind := kind_of(cls)) == "items":
        return value.items() if isinstance(value, dict) else enumerate(value)
    if kind == "fields":
        fields = attributes_of(value)
        fields.pop("__pydantic_private__", None)
        return fields.items()
    if (managed := _layout_of(cls).managed) is None:
        return ()
    found = attributes_of(value).items()
    return [each for each in found if each[0] not in managed and type(each[1]) not in _ENDLESS]


def managed_inputs(value: Any) -> list[Any]:
    """Return the iterators and files that an object's methods use, also in a list or a dict."""
    cls: Any = type(value)
    managed, found = _layout_of(cls).managed, list[Any]()
    for name, part in attributes_of(value).items():
        if type(part) in (list, tuple, deque, dict) and (managed is None or name in managed):
            found += islice(part.values() if type(part) is dict else part, 10)
        elif managed is None or name in managed:
            found.append(part)
    return [each for each in found if is_input(each) and type(each) not in _ENDLESS]


def is_input(value: Any) -> bool:
    """Return whether a value is an iterator, a cursor with rows, or a file that may be read."""
    cls: Any = type(value)
    if (kind := kind_of(cls)) == "stream":
        return not hasattr(cls, "execute") or getattr(value, "description", None) is not None
    if kind != "file":
        return kind == "iterator"
    try:
        return bool(value.readable() and (value.seekable() or not value.writable()))
    except ValueError:  # it is closed
        return False
    except (OSError, AttributeError):
        return isinstance(value, Iterator)


def is_at_start(items: Any) -> bool:
    """Return whether an iterator or a file is known to be unread."""
    if type(items) in IN_MEMORY:
        return bool(items.__reduce__()[2:] == (0,))
    with suppress(AttributeError, OSError, ValueError):
        return getgeneratorstate(items) == GEN_CREATED if isgenerator(items) else not items.tell()
    return False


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
    return SCALARS.issuperset(map(type, parts)) or not any(map(kind_of, map(type, parts)))


def has_input_as_key(value: dict[Any, Any]) -> bool:
    """Return whether the keys of a dict are iterators or files, to judge by the first."""
    key = next(iter(value), None)
    return type(key) is not str and is_input(key)
