"""Limits the damage when a library removes a private name that Holon uses.

A new version of a library may remove such a name at any time. That must fail only the feature that
needs the name, and not the import of a module. The error names the library and its version, so
that the user knows what to install instead.
"""

import platform
import sys
from collections.abc import Callable
from typing import Any, NoReturn


def missing_private_name(library: str, name: str, feature: str) -> ImportError:
    """Return the error for a feature that needs a name which the installed library lacks.

    `library` is the name of a distribution, or of a module of the standard library. `feature`
    starts the message, as in "a connection through Sentinel".
    """
    return ImportError(
        f"{feature} needs {name}, which {_with_version(library)} does not have:"
        " upgrade Holon, or go back to an earlier version"
    )


def private_function(owner: object, name: str, library: str, feature: str) -> Callable[..., Any]:
    """Return a private function of a module or class. If it is missing, return one that raises."""
    function: Callable[..., Any] | None = getattr(owner, name, None)
    if function is not None:
        return function

    def fail(*args: object, **kwargs: object) -> NoReturn:
        raise missing_private_name(library, name, feature)

    return fail


def _with_version(library: str) -> str:
    if library in sys.stdlib_module_names:
        return f"{library} of Python {platform.python_version()}"

    from importlib import metadata  # noqa: PLC0415  # slow to import, and needed only for an error

    try:
        return f"{library} {metadata.version(library)}"
    except metadata.PackageNotFoundError:  # a frozen application has no metadata
        return library
