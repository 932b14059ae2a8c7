"""Lets a process that starts later run the code that an earlier one has imported.

A serving command starts processes for as long as it runs. If they read the user's files again, an
edit would change a part of the running code, or break it. So the command keeps the sources that it
has imported, and each new process imports those. Installed packages are left out.

Worker processes import this module, so it must stay light.

To *pin* a source is to make the import system use the kept text in place of the file.
"""

import os
import sys
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from importlib.machinery import SourceFileLoader
from typing import Any

from holon_actors.util.libraries import INSTALL_DIRECTORIES

_OWN = frozenset({"holon_actors", "holon_transports", "__main__"})

# What the worker processes of this process import, by real path. Empty outside of a command.
KEPT_SOURCES: dict[str, bytes] = {}


@contextmanager
def keeping_sources() -> Iterator[None]:
    """Give the worker processes that start within the block the sources that are imported now."""
    KEPT_SOURCES.update(imported_sources())
    try:
        yield
    finally:
        KEPT_SOURCES.clear()


def imported_sources() -> dict[str, bytes]:
    """Return the source of each module of the user that is imported, by its real path."""
    sources = {}
    for name, module in sys.modules.copy().items():
        top = name.partition(".")[0]
        if top in _OWN or top in sys.stdlib_module_names:
            continue
        # Not `getattr`, which runs the code of a lazy module.
        with suppress(AttributeError, OSError):
            loader = object.__getattribute__(module, "__loader__")
            if isinstance(loader, SourceFileLoader) and _is_users(loader.path):
                sources[_real(loader.path)] = loader.get_data(loader.path)
    return sources


def pin_sources(sources: Mapping[str, bytes]) -> None:
    """Make this process import these sources in place of what their files contain."""
    if not sources:
        return
    get_data = SourceFileLoader.get_data
    path_stats = SourceFileLoader.path_stats

    def pinned_data(loader: SourceFileLoader, path: str) -> bytes:
        source = sources.get(_real(path))
        return get_data(loader, path) if source is None else source

    def pinned_stats(loader: SourceFileLoader, path: str) -> Mapping[str, Any]:
        stats = path_stats(loader, path)
        source = sources.get(_real(path))
        if source is not None and source != get_data(loader, path):
            raise OSError("no bytecode is read or written for a file that has changed")
        return stats

    SourceFileLoader.get_data = pinned_data  # type: ignore[method-assign, assignment]
    SourceFileLoader.path_stats = pinned_stats  # type: ignore[method-assign, assignment]


def _is_users(path: str) -> bool:
    parts = path.split(os.sep)  # noqa: PTH206  # pathlib is not loaded here
    return INSTALL_DIRECTORIES.isdisjoint(parts)


def _real(path: str) -> str:
    return os.path.realpath(path) if os.fspath(path).endswith(".py") else path
