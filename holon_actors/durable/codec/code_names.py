"""Finds the names that the code of a function uses, and their values."""

from __future__ import annotations

import types
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from types import CodeType
from typing import Any

__all__ = ["globals_named", "names_in"]

_LAZY_IMPORT = getattr(types, "LazyImportType", None)  # of Python 3.15


def names_in(code: CodeType) -> Iterator[str]:
    """Yield the global names and attributes that code uses, also in its nested functions."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from names_in(constant)


def globals_named(names: Iterable[str], namespace: Mapping[str, Any]) -> list[Any]:
    """Return the values of those names that a module has. A lazy import is carried out."""
    found = []
    for name in names:
        value: Any = namespace.get(name)
        if type(value) is _LAZY_IMPORT:
            with suppress(Exception):  # the code that uses the name gets this error too
                found.append(value.resolve())
        elif value is not None:
            found.append(value)
    return found
