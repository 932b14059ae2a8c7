"""Resolves the type hints of functions, each by itself.

A hint may name a type that exists for type checkers only (imported under `TYPE_CHECKING`) or a
class that is local to a function. Such a hint is left out. The others are resolved all the same.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from functools import partial
from inspect import signature
from types import SimpleNamespace
from typing import Any, Optional, get_type_hints

from holon_actors.typed_values.field_defaults import field_defaults, with_constraints

_UNRESOLVED = (NameError, TypeError, AttributeError, SyntaxError)


def hints_of(function: Callable[..., Any]) -> dict[str, Any]:
    """Return the type hints of a function that can be resolved, by parameter, and "return".

    A parameter with the default None accepts None, also if its hint is only `int`. One whose
    default is a `Field` has the constraints of that field.
    """
    while isinstance(function, partial):
        function = function.func
    target: Any = function
    if isinstance(function, type):
        target = getattr(function, "__init__")  # noqa: B009  mypy: a class's own __init__
    elif not hasattr(function, "__annotations__"):
        target = type(function).__call__
    hints = resolved_hints(target)
    for name in _defaults_to_none(target, hints):
        hints[name] = Optional[hints[name]]  # noqa: UP045  `|` refuses hints that are functions
    for name, field in field_defaults(target).items():
        hint = hints.get(name, Any)
        hints[name] = with_constraints(Optional[hint] if field.default is None else hint, field)  # noqa: UP045
    return hints


def _defaults_to_none(target: Any, hints: dict[str, Any]) -> list[str]:
    try:
        parameters = signature(target).parameters.values()
    except (TypeError, ValueError):
        return []
    typed = [p for p in parameters if hints.get(p.name, Any) is not Any]
    return [p.name for p in typed if p.default is None and hints[p.name] is not object]


def resolved_hints(target: Any) -> dict[str, Any]:
    """Return the annotations of a function or class that can be resolved."""
    try:
        return get_type_hints(target, include_extras=True)
    except _UNRESOLVED:
        pass
    found: dict[str, Any] = {}
    for name, hint, names in _annotations(target):
        # `get_type_hints` takes the global names from the function at the end of `__wrapped__`.
        alone = SimpleNamespace(__annotations__={name: hint}, __wrapped__=target)
        try:
            found |= get_type_hints(alone, names, include_extras=True)
        except _UNRESOLVED:
            continue
    return found


def _annotations(target: Any) -> Iterator[tuple[str, Any, dict[str, Any] | None]]:
    """Yield names and hints. Those of a class and its bases come with the names of their module."""
    if not isinstance(target, type):
        for name, hint in getattr(target, "__annotations__", {}).items():
            yield name, hint, None
        return
    for cls in reversed(target.__mro__):
        module = sys.modules.get(cls.__module__)
        for name, hint in vars(cls).get("__annotations__", {}).items():
            yield name, hint, {} if module is None else vars(module)
