"""Identities that survive pickling: the names of importable objects, and tokens."""

from __future__ import annotations

import sys
from itertools import count
from typing import Any

from holon_actors.util.forks import this_process

Token = tuple[int, bytes]  # later ones of a process are greater

_numbers = count()

# These modules may be another file in another process.
_NOT_SHARED = frozenset({None, "__main__", "__mp_main__"})


# Tokens: identities that survive pickling, so that the copies of a resource or of a concurrency
# limit in another process are still the same one.


def new_token() -> Token:
    """Return a token that differs from all others, of any process."""
    return next(_numbers), this_process().encode()


def importable(module_name: str, qualified: str) -> Any:
    """Return the object under a dotted name in a module. Imports the module if necessary."""
    if module_name not in sys.modules:
        __import__(module_name)
    found: Any = sys.modules[module_name]
    for name in qualified.split("."):
        found = getattr(found, name)
    return found


def find_importable(module_name: str | None, qualified: str | None) -> Any:
    """Return the object that another process would import under this name, or None if the name
    cannot be imported there.
    """
    if module_name in _NOT_SHARED or qualified is None or "<" in qualified:
        return None
    assert module_name is not None
    try:
        return importable(module_name, qualified)
    except (ImportError, AttributeError):
        return None


def undecorated(module_name: str, qualified: str) -> Any:
    """Return the function that was decorated. Its name is bound to the flow."""
    return importable(module_name, qualified).__wrapped__
