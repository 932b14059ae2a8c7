"""Tells from the code of a class whether the iterators and files of its objects may be replaced.

That holds for a *record*, which has no methods. It also holds for a *wrapper*, which only passes on
what it reads. Any other object may keep track of what it has read, as a parser does.
"""

from __future__ import annotations

from dis import get_instructions
from functools import lru_cache
from inspect import unwrap
from types import CodeType, GetSetDescriptorType, MemberDescriptorType
from typing import Any, NamedTuple

DATA_DESCRIPTORS = (MemberDescriptorType, GetSetDescriptorType)
ITERATING = ("__iter__", "__aiter__")
_OF_RECORDS = ("__init__", "__repr__", "__str__", "__eq__", "__ne__", "__hash__", "__annotate")
_IGNORED = ("write", "save", "close", "aclose")  # they keep no track of reads
_NOT_COPIED = ("__del__", "__new__", "__setattr__", "__getattribute__")
_RESTARTING = ("seek", "reset", "rewind", "start")
_ASSIGNING = frozenset({"setattr", "__setattr__", "__dict__", "vars"})


def _methods_of(cls: Any) -> list[tuple[str, Any]]:
    """Return the methods and properties of a class, without those that a record may have."""
    bases = (base for base in cls.__mro__[:-1] if base.__module__ not in ("argparse", "types"))
    return [
        (name, each)
        for base in bases
        for name, each in vars(base).items()
        if hasattr(type(each), "__get__")
        and type(each) not in DATA_DESCRIPTORS
        and not name.startswith(_OF_RECORDS)
    ]


@lru_cache(1024)
def is_record(cls: Any) -> bool:
    """Return whether an ordinary class has no methods or properties."""
    return not _methods_of(cls)


class Usage(NamedTuple):
    """What the methods of a class that can be read do."""

    users: dict[str, set[str]]  # for each name in their code, the methods that have it
    is_stateless: bool  # none assigns an attribute, and a copy does no harm


@lru_cache(1024)
def usage_in(cls: Any) -> Usage:
    """Return what the methods of a class do. It has no names unless the class can be read."""
    methods = [each for each in _methods_of(cls) if each[0] not in _IGNORED]
    if all(name not in (*ITERATING, "read") for name, _ in methods):
        return Usage({}, False)
    users: dict[str, set[str]] = {}
    is_stateless = all(name not in _NOT_COPIED for name, _ in methods)
    for name, method in methods:
        codes: list[Any] = [getattr(unwrap(getattr(method, "fget", method)), "__code__", None)]
        is_stateless &= None not in codes
        for code in filter(None, codes):
            is_stateless &= not _assigns(code)
            codes += (each for each in code.co_consts if type(each) is CodeType)
            for used in code.co_names:
                users.setdefault(used, set()).add(name)
    return Usage(users, is_stateless)


def _assigns(code: CodeType) -> bool:
    is_stored = any(each.opname == "STORE_ATTR" for each in get_instructions(code))
    return is_stored or not _ASSIGNING.isdisjoint(code.co_names)


@lru_cache(1024)
def may_restart(code: CodeType) -> bool:
    """Return whether the code of an `__iter__` may start its iterator again."""
    return _assigns(code) or any(word in name for name in code.co_names for word in _RESTARTING)


@lru_cache(1024)
def can_return(code: CodeType) -> bool:
    """Return whether the code of a generator has an end."""
    return any(each.opname in ("RETURN_VALUE", "RETURN_CONST") for each in get_instructions(code))
