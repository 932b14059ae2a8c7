"""The text of the user's modules as it was when they were loaded, for `fingerprint`.

A file may be edited while the program runs, so it is read when its first flow is defined. This
module is imported with `flow`: keep it light.

A *namespace*, or `space`, is the dict of a module's globals.
"""

# `pathlib` takes too long to import.
# ruff: noqa: PTH100, PTH119, PTH120, PTH122

import atexit
import os
import sys
from functools import lru_cache, partial
from importlib.machinery import SourceFileLoader
from types import FunctionType, MethodType, ModuleType
from typing import Any, NamedTuple

from holon_actors.util.libraries import is_installed

_HOLON = os.path.dirname(os.path.dirname(os.path.dirname(os.path.abspath(__file__)))) + os.sep
_STANDARD = os.path.dirname(os.__file__) + os.sep
# `keep_sources` reads at most this many files ahead of need.
_FILES_MAX = 500


class SourceText(NamedTuple):
    """The text of a file, and the module that was made of it, if any."""

    path: str
    text: bytes
    namespace: dict[str, Any]
    # The module's `__spec__`. A reload replaces it, and so shows that the text has to be read
    # again.
    spec: object


# By path. Like `sys.modules`, which it describes, there is one in each process.
_SOURCES: dict[str, SourceText] = {}
_SCANNED: dict[str, SourceText] = {}  # The files with flows, for which `keep_sources` has run.


def keep_sources(function: Any) -> None:
    """Read the file of a function and the user's other modules, once for each module with flows."""
    space = namespace_of(function)
    path = space.get("__file__")
    if not isinstance(path, str) or _is_of(_SCANNED.get(path), space):
        return
    if is_standard_or_holon(path):
        return
    _SCANNED[path] = source_at(path, space)
    sources_max = len(_SOURCES) + _FILES_MAX
    # The latest imports come first, because they are the most likely to be the user's.
    for module in reversed(list(sys.modules.values())):
        other = _vars(module)
        path = other.get("__file__")
        is_own = isinstance(path, str) and not is_installed(path) and not is_standard_or_holon(path)
        if is_own and len(_SOURCES) < sources_max:
            source_at(other["__file__"], other)


def source_at(path: str, namespace: dict[str, Any] | None = None) -> SourceText:
    """Return the text that a file had for a module, or else when it was first read. It is empty if
    the file is no readable Python source.
    """
    source = _SOURCES.get(path)
    is_outdated = namespace is not None and not _is_of(source, namespace)
    if source is None or is_outdated:
        space = namespace or {}
        source = SourceText(os.path.abspath(path), _read(path), space, space.get("__spec__"))
        _SOURCES[path] = _SOURCES[source.path] = source
    return source


def has_source(path: str) -> bool:
    """Return whether a file exists, or did when it was loaded."""
    return path in _SOURCES or os.path.isfile(path)  # noqa: PTH113


def namespace_of(function: Any) -> dict[str, Any]:
    """Return the globals of the module that defines a callable, below any decorators."""
    for _ in range(20):
        if isinstance(function, partial):
            function = function.func
        elif isinstance(function, MethodType):
            function = function.__func__
        elif "__wrapped__" in _vars(function):
            function = _vars(function)["__wrapped__"]
        else:
            break
    if isinstance(function, FunctionType):
        return function.__globals__
    cls = function if isinstance(function, type) else type(function)
    return {} if cls.__module__ == "builtins" else _vars(sys.modules.get(cls.__module__))


def short_module_name(name: str, namespace: dict[str, Any] | None = None) -> str:
    """Return a module's name without its packages. These depend on how it was loaded, and so does
    `__main__`, for which the name of the file is used.
    """
    if name in ("__main__", "__mp_main__", "<run_path>"):
        path = (namespace or _vars(sys.modules.get(name))).get("__file__")
        if isinstance(path, str):
            return os.path.splitext(os.path.basename(path))[0].replace(".", "_")
    return str(name).rsplit(".", 1)[-1]


def is_standard_or_holon(path: str) -> bool:
    """Return whether a file belongs to the standard library or to Holon."""
    if path.startswith(_HOLON) or f"{os.sep}holon_transports{os.sep}" in path:
        return True
    return path.startswith(_STANDARD) and not is_installed(path)


def _is_of(source: SourceText | None, namespace: dict[str, Any]) -> bool:
    """Return whether a source was read for this module, and the module was not reloaded since."""
    return (
        source is not None
        and source.namespace is namespace
        and source.spec is namespace.get("__spec__")
    )


def _vars(value: ModuleType | object) -> dict[str, Any]:
    """Return `vars(value)` without loading a lazy module or asking a proxy."""
    try:
        attributes = object.__getattribute__(value, "__dict__")
    except AttributeError, TypeError:
        return {}
    return attributes if isinstance(attributes, dict) else {}


def _read(path: str) -> bytes:
    # Reading a special file, such as /dev/stdin, could block or use up its content.
    is_special = os.path.exists(path) and not os.path.isfile(path)  # noqa: PTH110, PTH113
    if is_special or path.endswith((".so", ".pyd", ".pyc")):
        return b""
    try:
        # The file is read as an import reads it, so a worker that has restarted itself gets the
        # text that its first process had.
        return SourceFileLoader("", path).get_data(path)
    except OSError:
        return b""


@atexit.register
def _release_namespaces() -> None:
    """Let Python free the user's globals at the exit, which closes the files among them.

    Holon's modules outlive the user's, because the hooks of forks refer to them. If they kept those
    globals alive, `gzip` and `json` would be emptied before a file or a `__del__` could use them.
    """
    _SOURCES.clear()
    _SCANNED.clear()
    # A cached class or function of the user refers to the globals of its module too.
    cache_type = type(lru_cache(len))
    for name, module in sys.modules.copy().items():
        if name.startswith(("holon_actors.", "holon_transports.")):
            for value in _vars(module).copy().values():
                # A cache without a limit may hold something that must exist only once.
                if type(value) is cache_type and value.cache_info().maxsize is not None:
                    value.cache_clear()
