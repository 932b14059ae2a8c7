"""Finds the names that the code of a function uses, and their values."""

import dis
import types
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from typing import Any

_LAZY_IMPORT = getattr(types, "LazyImportType", None)  # This type exists from Python 3.15 on.


def walk_code(code: types.CodeType) -> Iterator[types.CodeType]:
    """Yield some code, and then that of its nested functions and classes."""
    yield code
    for constant in code.co_consts:
        if isinstance(constant, types.CodeType):
            yield from walk_code(constant)


def names_in(code: types.CodeType) -> Iterator[str]:
    """Yield the global names and attributes that code uses, also in its nested functions."""
    for part in walk_code(code):
        yield from part.co_names


def find_operands(code: types.CodeType, operation: str) -> Iterator[str]:
    """Yield the names that an operation, such as "STORE_GLOBAL", uses anywhere in some code."""
    for part in walk_code(code):
        for instruction in dis.get_instructions(part):
            if instruction.opname == operation:
                yield instruction.argval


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
