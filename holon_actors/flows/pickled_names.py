"""Lets flows, resources and limits keep their identity when they are pickled for another process.

An object that the other process can import is pickled as its module and name. Any other object that
has to stay the same one carries a *token*: all copies with equal tokens count as one resource, or
as one concurrency limit.
"""

import sys
from itertools import count
from typing import Any

from holon_actors.util.forks import this_process

# A number and the id of a process. Within a process, a later token is greater.
Token = tuple[int, bytes]

_numbers = count()

# These modules may be another file in another process.
_NOT_SHARED = frozenset({None, "__main__", "__mp_main__"})


def new_token() -> Token:
    """Return a token that differs from all others, of any process."""
    return next(_numbers), this_process().encode()


def importable(module_name: str, qualified: str) -> Any:
    """Return the object under a dotted name in a module. Imports the module if necessary."""
    if module_name not in sys.modules:
        __import__(module_name)
    target: Any = sys.modules[module_name]
    for name in qualified.split("."):
        target = getattr(target, name)
    return target


def find_importable(module_name: str | None, qualified: str | None) -> Any:
    """Return the object that another process would import under this name, or None if the name
    cannot be imported there.
    """
    if module_name in _NOT_SHARED or qualified is None or "<" in qualified:
        return None
    assert module_name is not None
    try:
        return importable(module_name, qualified)
    except ImportError, AttributeError:
        return None


def undecorated(module_name: str, qualified: str) -> Any:
    """Return the function that was decorated. Its name is bound to the flow."""
    return importable(module_name, qualified).__wrapped__
