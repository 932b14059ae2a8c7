"""Finds the names that the code of a function uses."""

from __future__ import annotations

from collections.abc import Iterator
from types import CodeType

__all__ = ["names_in"]


def names_in(code: CodeType) -> Iterator[str]:
    """Yield the global names and attributes that code uses, also in its nested functions."""
    yield from code.co_names
    for constant in code.co_consts:
        if isinstance(constant, CodeType):
            yield from names_in(constant)
