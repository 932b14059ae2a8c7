"""Finds the class of the state in a class statement, such as `class Account(Entity[Balance])`."""

from __future__ import annotations

from typing import Any, get_args, get_origin


def find_state_class(cls: Any, root: Any) -> Any:
    """Return the state class of a subclass of `root`, which is `Entity` or `StoredActor`.

    It is a type variable if the subclass is generic, and None if no base has named one.
    """
    state_class = cls._state_class
    for base in vars(cls).get("__orig_bases__", ()):
        origin: Any = get_origin(base)
        if root in getattr(origin, "__mro__", ()):
            inherited = root.__parameters__[0] if origin is root else origin._state_class
            variables = getattr(origin, "__parameters__", ())
            arguments = dict(zip(variables, get_args(base), strict=False))
            state_class = arguments.get(inherited, inherited)
    return state_class
