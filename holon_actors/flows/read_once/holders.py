"""Guesses from the code of an ordinary class whether its iterators and files may be replaced.

Each reader of a value, such as an attempt or a branch, should get the iterators and files in it
from their start. For that they are replaced by objects with a position of their own. This is
allowed in a *holder*, a class without methods, and in a *wrapper*, whose `__iter__` or `read` only
passes on what it reads, as an upload of Starlette does. Any other object may keep track of what it
has read, as a parser does, so all readers share it.

A *source of ids* is an iterator such as `itertools.count()`, from which each reader should get new
values. It is never replaced.

This guess is frozen. No declaration distinguishes a wrapper from a parser, or an input from a
source of ids, but programs depend on these documented results. Add no rule to it.
"""

from collections.abc import Mapping, MutableMapping
from dis import get_instructions
from functools import lru_cache
from inspect import GEN_CREATED, getgeneratorstate, unwrap
from itertools import count, cycle, repeat
from types import CodeType, GeneratorType, GetSetDescriptorType, MemberDescriptorType
from typing import Any

from holon_actors.flows.read_once.hints import SCALARS
from holon_actors.util.code_names import walk_code

DATA_DESCRIPTORS = (MemberDescriptorType, GetSetDescriptorType)
ENDLESS = (count, cycle, repeat)
_ITERATING = frozenset({"__iter__", "__aiter__"})
_READING = _ITERATING | {"read"}
# A holder may have methods whose names start like these.
_OF_HOLDERS = ("__init__", "__repr__", "__str__", "__eq__", "__ne__", "__hash__", "__annotate")
# These methods of a wrapper are not examined.
_NOT_READING = ("write", "save", "close", "aclose")
_CLOSING = ("close", "aclose", "__exit__", "__aexit__")
# A class with one of these methods is no wrapper, because its objects cannot be copied safely.
_PREVENTING_COPIES = ("__del__", "__new__", "__setattr__", "__getattribute__")
# Code that uses one of these names may assign an attribute.
_ASSIGNING = frozenset({"setattr", "__setattr__", "__dict__", "vars"})


@lru_cache(1024)
def is_holder(cls: type) -> bool:
    """Return whether a class has no methods or properties."""
    return not _methods_of(cls)


@lru_cache(1024)
def wrapper_methods(cls: type) -> dict[str, set[str]]:
    """Return, for each attribute of a wrapper, the methods that use it. The result is empty if the
    class cannot be read, or if one of its methods assigns an attribute.
    """
    methods = [(name, method) for name, method in _methods_of(cls) if name not in _NOT_READING]
    names = {name for name, _ in methods}
    if names.isdisjoint(_READING) or not names.isdisjoint(_PREVENTING_COPIES):
        return {}
    users: dict[str, set[str]] = {}
    for name, method in methods:
        function = unwrap(getattr(method, "fget", method))
        if not hasattr(function, "__code__"):
            return {}
        for code in walk_code(function.__code__):
            if _has_instruction(code, "STORE_ATTR") or not _ASSIGNING.isdisjoint(code.co_names):
                return {}
            for attribute in code.co_names:
                users.setdefault(attribute, set()).add(name)
    return users


def only_passes_on(cls: type, attribute: str, *, is_file: bool) -> bool:
    """Return whether a wrapper only reads the file or the iterator in an attribute."""
    methods = wrapper_methods(cls)[attribute]
    if is_file:
        return not methods.isdisjoint(_READING)
    if any(hasattr(cls, name) for name in _CLOSING) or methods.isdisjoint(_ITERATING):
        return False
    # A method such as `take()` hands out single items, as a pool does.
    return all(name.startswith("__") for name in methods)


def is_constant(part: Any) -> bool:
    """Return whether an attribute's value is immutable, so that a wrapper cannot use it to keep
    track of what it has read.
    """
    cls = type(part)
    return cls in SCALARS or (issubclass(cls, Mapping) and not issubclass(cls, MutableMapping))


def is_started(part: Any) -> bool:
    """Return whether a value is a generator that has been started. In a holder, such a generator is
    taken for a source of ids.
    """
    return type(part) is GeneratorType and getgeneratorstate(part) != GEN_CREATED


def is_endless(items: Any) -> bool:
    """Return whether an iterator has no end. In an attribute of an object, such an iterator is
    taken for a source of ids.
    """
    cls = type(items)
    if cls is map:
        _function, *iterators = items.__reduce__()[1]
        return all(map(is_endless, iterators))
    if cls is not GeneratorType:
        return cls in ENDLESS
    if items.__name__ == "<genexpr>" and items.gi_frame is not None:
        # The variable ".0" has what the loop of a generator expression iterates over.
        return is_endless(items.gi_frame.f_locals.get(".0"))
    return not _has_instruction(items.gi_code, "RETURN_VALUE")


def _methods_of(cls: type) -> list[tuple[str, Any]]:
    methods = []
    for base in cls.__mro__[:-1]:
        if base.__module__ in ("argparse", "types"):
            continue
        for name, member in vars(base).items():
            is_method = hasattr(type(member), "__get__") and type(member) not in DATA_DESCRIPTORS
            if is_method and not name.startswith(_OF_HOLDERS):
                methods.append((name, member))
    return methods


@lru_cache(1024)
def _has_instruction(code: CodeType, name: str) -> bool:
    return any(instruction.opname == name for instruction in get_instructions(code))
