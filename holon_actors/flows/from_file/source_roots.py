"""Finds the directory of a project that contains its top-level packages, such as `src`.

Such a directory is a *source root*. It has no `__init__.py`, and neither has a namespace package,
so the file system alone cannot tell them apart. The evidence is, in this order: the project's
`pyproject.toml`, the usual names, and the file's own absolute imports.
"""

import re
import sys
import tomllib
from collections.abc import Iterable, Iterator
from itertools import takewhile
from pathlib import Path
from typing import Any

from holon_actors.util.libraries import INSTALL_DIRECTORIES
from holon_actors.util.wire_names import SOURCE_ROOTS

_PROJECT_FILES = ("pyproject.toml", "setup.py", "setup.cfg", ".git")
_ABSOLUTE = re.compile(
    r"^[ \t]*(?:from|import)[ \t]+(\w+)(?:(?:\.|[ \t]+import[ \t(]+)(\w+))?", re.MULTILINE
)
# Keys below `tool` in `pyproject.toml` whose values are source roots.
_SETTINGS = (
    ("setuptools", "packages", "find", "where"),
    ("setuptools", "package-dir", ""),
    ("poetry", "packages", "from"),
    ("pdm", "build", "package-dir"),
    ("maturin", "python-source"),
    ("uv", "build-backend", "module-root"),
)
_HATCH_PACKAGES = ("hatch", "build", "targets", "wheel", "packages")


def source_root(path: Path, lowest: Path) -> Path | None:
    """Return the source root of the module at `path`, which is `lowest` or a directory above it, or
    None if nothing indicates one.
    """
    above = [lowest, *lowest.parents]
    project = next((directory for directory in above if _is_project(directory)), None)
    declared = set() if project is None else set(_declared(project))
    declared_root = next((directory for directory in above if directory in declared), None)
    return declared_root or _usual(above, project) or _imported_from(path, above)


def replaces_installed(package: Path, places: Iterable[Path]) -> bool:
    """Return whether a package in a source root gets its name although the modules at `places` have
    that name too. It does if they are installed, as a copy that `pip install .` has made is.
    """
    return (
        all(other.parent.name in INSTALL_DIRECTORIES for other in places)
        and (package / "__init__.py").is_file()
        and source_root(package, package.parent) == package.parent
    )


def _is_project(directory: Path) -> bool:
    try:
        return any((directory / name).exists() for name in _PROJECT_FILES)
    except OSError:
        return False


def _declared(project: Path) -> Iterator[Path]:
    """Yield the source roots that a project's `pyproject.toml` declares."""
    try:
        tools = tomllib.loads((project / "pyproject.toml").read_text("utf-8")).get("tool")
    except OSError, ValueError:  # Reporting a broken file is left to the build tools.
        return
    for keys in _SETTINGS:
        yield from (project / value for value in _values(tools, keys))
    yield from ((project / value).parent for value in _values(tools, _HATCH_PACKAGES))


def _values(table: Any, keys: tuple[str, ...]) -> Iterator[str]:
    """Yield the strings under a path of keys in TOML. A list on the way stands for all its
    elements.
    """
    if isinstance(table, list):
        for element in table:
            yield from _values(element, keys)
    elif keys and isinstance(table, dict):
        yield from _values(table.get(keys[0]), keys[1:])
    elif not keys and isinstance(table, str):
        yield table


def _usual(above: list[Path], project: Path | None) -> Path | None:
    """Return the outermost directory within the project that has a usual name, such as `src`.
    `above` has the candidates, innermost first.

    If there is no project, an entry of `sys.path` is the limit: `/usr/src` is not the source root
    of `/usr/src/app`.
    """
    entries = {Path(entry).resolve() for entry in sys.path}
    limit = project or next((directory for directory in above[1:] if directory in entries), None)
    is_on_path = project is None and above[0] in entries
    depth = 1 if limit is None or is_on_path else above.index(limit)
    inside = above[:depth]
    reachable = takewhile(lambda directory: directory.name.isidentifier(), inside)
    usual = [directory for directory in reachable if directory.name in SOURCE_ROOTS]
    if not usual or (usual[-1] / "__init__.py").is_file():
        return None
    python = usual[-1] / "python"
    return python if python in usual else usual[-1]


def _imported_from(path: Path, above: list[Path]) -> Path | None:
    """Return the parent of a package of the file, if the file imports from that package by name."""
    try:
        imports = _ABSOLUTE.findall(path.read_text("utf-8", "replace"))
    except OSError:  # A directory has no imports, and importing an unreadable file reports that.
        return None
    for package in path.parents:
        if package.parent not in above or package.name in SOURCE_ROOTS:
            continue
        inner = [second for first, second in imports if first == package.name]
        if inner and (package / "__init__.py").is_file():
            return package.parent
        if any(_has_module(package, name) for name in inner if name):
            return package.parent
    return None


def _has_module(directory: Path, name: str) -> bool:
    if (directory / directory.name).is_dir():  # This is a project named like its package.
        return False
    return (directory / name).is_dir() or (directory / f"{name}.py").is_file()
