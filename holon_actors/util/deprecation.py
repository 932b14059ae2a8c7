"""Marks methods that were once released as public but are internal now.

They work as before, and warn that they will be removed.
"""

from __future__ import annotations

import warnings
from collections.abc import Callable
from functools import wraps
from typing import ParamSpec, TypeVar

P = ParamSpec("P")
R = TypeVar("R")


def deprecated(function: Callable[P, R]) -> Callable[P, R]:
    """Decorate a method that users were never meant to call. The reference leaves it out."""
    text = f"{function.__qualname__} is internal and will be removed"

    @wraps(function)
    def warning(*args: P.args, **kwargs: P.kwargs) -> R:
        warnings.warn(text, DeprecationWarning, stacklevel=2)
        return function(*args, **kwargs)

    warning.__deprecated__ = text  # type: ignore[attr-defined]  # the name that PEP 702 gives it
    return warning
