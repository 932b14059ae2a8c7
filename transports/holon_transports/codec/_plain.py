"""Makes many messages of one class at a time, if the class has no code of its own to run.

A frozen dataclass with slots may have a generated constructor that takes all fields, calls no
`__post_init__` and only sets the fields. For such classes this module sets the fields directly, one
field for all messages at a time, and runs no Python code per message.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from itertools import repeat
from types import MemberDescriptorType
from typing import Any

from holon_transports.codec._definitions import Definition
from holon_transports.codec._shapes import Shape, is_plain
from holon_transports.codec.registry import REGISTRY

__all__ = ["Builder", "builder_of", "one_by_one"]

# Makes the messages of a run from its fields. Returns None if a message needs a closer look.
Builder = Callable[[list[Any]], list[Any] | None]


def builder_of(definition: Definition) -> Builder:
    """Return the function that makes the messages of a run."""
    cls = REGISTRY.find(definition.name)
    if cls is None:
        return one_by_one
    shape = REGISTRY.shape(cls)
    same = definition.fields == tuple(field.name for field in shape.fields)
    if not (same and shape.kind == definition.kind == "record" and shape.positional):
        return one_by_one
    setters = [_setter(cls, name) for name in definition.fields]
    if None in setters or not is_plain(cls):
        return one_by_one
    return _builder(cls, shape, setters)


def one_by_one(fields: list[Any]) -> None:
    """Return None, for classes whose messages have to be made one by one."""


def _setter(cls: type, name: str) -> Callable[[Any, Any], None] | None:
    for base in cls.__mro__:
        if name in vars(base):
            slot = vars(base)[name]
            return slot.__set__ if type(slot) is MemberDescriptorType else None
    return None


def _builder(cls: type, shape: Shape, setters: list[Any]) -> Builder:
    accepted = [shape.checks[field.name].leaves for field in shape.fields]
    new, width = object.__new__, len(setters)

    def build(fields: list[Any]) -> list[Any] | None:
        columns = [fields] if width == 1 else [fields[n::width] for n in range(width)]
        for leaves, column in zip(accepted, columns, strict=True):
            if not leaves.issuperset(map(type, column)):
                return None
        messages: list[Any] = list(map(new, repeat(cls, len(columns[0]))))
        for setter, column in zip(setters, columns, strict=True):
            deque(map(setter, messages, column), maxlen=0)
        return messages

    return build if width else _fieldless(cls)


def _fieldless(cls: type) -> Builder:
    def build(fields: list[Any]) -> list[Any] | None:
        if fields.count(None) < len(fields):
            return None
        return list(map(object.__new__, repeat(cls, len(fields))))

    return build
