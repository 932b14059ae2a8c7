"""Lets mocks and adapters see that a plain function returns a coroutine."""

from __future__ import annotations

import inspect
import sys
from collections.abc import Callable
from typing import Any, TypeVar

_Function = TypeVar("_Function", bound=Callable[..., Any])


def mark_as_async(function: _Function) -> _Function:
    """Make `inspect.iscoroutinefunction` true for a function, and return it."""
    if sys.version_info >= (3, 12):
        inspect.markcoroutinefunction(function)
    else:
        # Python 3.11 lacks that function. Setting the flag does not change how it runs the code.
        code = function.__code__
        function.__code__ = code.replace(co_flags=code.co_flags | inspect.CO_COROUTINE)
    return function
