"""Gives the file of a flow the name that its module would have in the user's own program.

1. If `sys.path` leads to the file, the name is that of an ordinary import: `package.main`. The file
   then is one module, whoever imports it.
2. Otherwise the name begins with the outermost package of the file, and for a file outside of
   packages with its folder: `/srv/north/main.py` is `north.main`. A number is added if this process
   already uses the first part for something else: `north_2.main`.
"""

from __future__ import annotations

import re
import sys
from importlib.machinery import ModuleSpec, all_suffixes
from pathlib import Path

from holon_actors.interprocess.module_places import PLACES, Place

_RELATIVE = re.compile(rb"^[ \t]*from[ \t]*(\.+)[ \t]*[\w.]*[ \t]*import\b", re.MULTILINE)


def name_module(path: str | Path, *, is_flow_file: bool = False) -> str:
    """Return the name of the module at `path`, which may be a file or the folder of a package, and
    note its place, so that it can be imported by this name.
    """
    path = Path(path).resolve()
    if path.name == "__init__.py":
        path = path.parent
    name = _loaded_name(path)
    if name is None:
        root = root_of(path)
        name = _ordinary_name(path, root) or _own_name(path, root)
        PLACES[name] = Place(str(path), is_flow_file)
    return name


def root_of(path: Path) -> Path:
    """Return the folder that contains the outermost package of a module. It is the module's own
    folder if that is no package.

    A folder without `__init__.py` is a package only if the file needs one for a relative import.
    """
    root = path.parent
    while (root / "__init__.py").is_file():
        root = root.parent
    if root == path.parent:
        root = path.parents[min(_relative_levels(path), len(path.parents) - 1)]
    return root


def _relative_levels(path: Path) -> int:
    """Return how many folders the relative imports of a file go up, beginning with its own."""
    try:
        return max(map(len, _RELATIVE.findall(path.read_bytes())), default=0)
    except OSError:  # a folder, or not readable, as its import will report
        return 0


def places_of(name: str) -> set[Path] | None:
    """Return the file of the module that `import name` finds, or the folders if it is a package.
    Returns None if there is no such module. `name` contains no dots.
    """
    module = sys.modules.get(name)
    if module is not None:
        found = getattr(module, "__path__", None) or [getattr(module, "__file__", None)]
    else:
        spec = _ordinary_spec(name)
        if spec is None:
            return None
        found = spec.submodule_search_locations or [spec.origin]
    return {Path(place).resolve() for place in found if place}


def _ordinary_spec(name: str) -> ModuleSpec | None:
    for finder in sys.meta_path:
        find_spec = getattr(finder, "find_spec", None)
        if find_spec is None or getattr(finder, "finds_aliases", False):
            continue
        spec: ModuleSpec | None = find_spec(name, None)
        if spec is not None:
            return spec
    return None


def _loaded_name(path: Path) -> str | None:
    """Return the name of the module if it was loaded from its noted place."""
    names = (name for name, place in PLACES.items() if place.path == str(path))
    return next((name for name in names if name in sys.modules), None)


def _ordinary_name(path: Path, root: Path) -> str | None:
    """Return the name by which an ordinary import finds the module, or None."""
    if path.is_file() and _stem(path) is None:
        return None
    for entry in sys.path:
        base = Path(entry).resolve()
        if not root.is_relative_to(base):
            continue
        parts = [*path.parent.relative_to(base).parts, _stem(path) or path.name]
        first = path if len(parts) == 1 else base / parts[0]
        name = ".".join(parts)
        if any("." in part for part in parts) or first not in (places_of(parts[0]) or ()):
            continue
        if name in sys.modules and path not in (places_of(name) or ()):
            continue  # loaded from elsewhere, while `sys.path` was another one
        return name
    return None


def _own_name(path: Path, root: Path) -> str:
    """Return a name that no other module has, and note the places of the packages in it."""
    base = path.parent.parent if root == path.parent else root
    folders = [folder for folder in reversed(path.parents) if folder.is_relative_to(base)]
    name = ""
    for place in (*folders[1:], path):
        part = (_stem(place) or place.name).replace(".", "_")
        wanted = f"{name}.{part}" if name else part
        name = _loaded_name(place) or _free_name(wanted, place)
        PLACES.setdefault(name, Place(str(place), False))
    return name


def _free_name(wanted: str, place: Path) -> str:
    name, number = wanted, 1
    while not _is_free(name, place):
        number += 1
        name = f"{wanted}_{number}"
    return name


def _is_free(name: str, place: Path) -> bool:
    """Return whether `name` can be the name of the module at `place`."""
    if name in PLACES:
        return PLACES[name].path == str(place)
    return "." in name or places_of(name) is None


def _stem(path: Path) -> str | None:
    """Return the name of a module's file without its ending, or None if it has another ending than
    Python's.
    """
    endings = (ending for ending in all_suffixes() if path.name.endswith(ending))
    longest = max(endings, key=len, default=None)
    return path.name.removesuffix(longest) if longest else None
