"""Finds the names that the code of a function uses, and their values."""

import types
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

_LAZY_IMPORT = getattr(types, "LazyImportType", None)  # This type exists from Python 3.15 on.


def names_in(code: types.CodeType) -> Iterator[str]:
    """Yield the global names and attributes that code uses, also in its nested functions."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            yield from names_in(constant)


def globals_named(names: Iterable[str], namespace: Mapping[str, Any]) -> list[Any]:
    """Return the values of those names that a module has. A lazy import is carried out."""
    values = []
    for name in names:
        value: Any = namespace.get(name)
        if type(value) is _LAZY_IMPORT:
            with suppress(Exception):  # The code that uses the name gets this error too.
                values.append(value.resolve())
        elif value is not None:
            values.append(value)
    return values
