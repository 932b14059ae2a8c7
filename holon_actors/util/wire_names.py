"""The names under which Holon's own errors and values are sent and stored.

Other nodes and stored data know a class by its wire name, so the name must never change. It is
written at the class, and stays when the class moves to another module. Names from 0.1.0 look like
module paths, as that version derived them from the module. New ones are `holon.ClassName`.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TypeVar

__all__ = ["former_names", "stable_name", "wire_named"]

C = TypeVar("C", bound=type)

_NAMES = "__holon_wire_names__"


def wire_named(name: str, *former: str) -> Callable[[C], C]:
    """Fix the wire name of a class. `former` are other names that a release wrote for it.

    Unlike `register_message`, this does not allow the class in messages.
    """

    def decorate(cls: C) -> C:
        setattr(cls, _NAMES, (name, *former))
        return cls

    return decorate


def stable_name(cls: type) -> str:
    """Return the fixed name of a class, or else its module and qualified name. A subclass does not
    inherit a fixed name.
    """
    names: tuple[str, ...] | None = cls.__dict__.get(_NAMES)
    return f"{cls.__module__}.{cls.__qualname__}" if names is None else names[0]


def former_names(cls: type) -> tuple[str, ...]:
    """Return the names that are still read for a class, but no longer written."""
    names: tuple[str, ...] = cls.__dict__.get(_NAMES, ())
    return names[1:]
