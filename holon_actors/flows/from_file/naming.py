"""Gives the file of a flow the name that its module would have in the user's own program.

1. If an ordinary import finds the file, the name is that of the import: `package.main`. The file
   then is one module for all importers. Of several such names the shortest wins, and a source
   root is never part of one: `src/shop/orders.py` is `shop.orders`.
2. Otherwise the name starts below the source root, or with the outermost package of the file, and
   for a file outside of packages with its directory: `/srv/north/main.py` is `north.main`. A number
   is added if this process already uses the first part for something else: `north_2.main`.

In this module, `lowest` is the innermost directory from which a file can be imported, and `source`
is its source root (see `source_roots`), if it has one.

A *source root* is a directory, such as `src`, that holds top-level packages. The *place* of a
module is its file or directory. It is noted in `PLACES`, where `finder` looks it up.
"""

import re
import sys
from collections.abc import Iterator
from importlib.machinery import ModuleSpec, all_suffixes
from pathlib import Path

from holon_actors.flows.from_file.source_roots import replaces_installed, source_root
from holon_actors.interprocess.module_places import PLACES, Place
from holon_actors.util.wire_names import note_former_module

_RELATIVE = re.compile(rb"^[ \t]*from[ \t]*(\.+)[ \t]*[\w.]*[ \t]*import\b", re.MULTILINE)

# The entries of `sys.path` that `append_root` has added. They are no evidence of a source root.
_APPENDED: set[Path] = set()


def name_module(path: str | Path, *, is_flow_file: bool = False) -> str:
    """Return the name of the module at `path`, which may be a file or the directory of a package,
    and note its place, so that it can be imported by this name.
    """
    path = Path(path).resolve()
    if path.name == "__init__.py":
        path = path.parent
    name = _loaded_name(path)
    if name is None:
        lowest = _lowest_root(path)
        source = source_root(path, lowest)
        name = _ordinary_name(path, lowest, source) or _own_name(path, lowest, source)
        PLACES[name] = Place(str(path), is_flow_file)
        _note_former_names(path, lowest, name)
    return name


def append_root(file: Path) -> None:
    """Append the root of a flow file to `sys.path`, for processes that import by it."""
    root = root_of(file)
    if all(Path(entry).resolve() != root for entry in sys.path):
        sys.path.append(str(root))
        _APPENDED.add(root)


def root_of(path: Path) -> Path:
    """Return the directory that contains the outermost package of a module. It is the module's own
    directory if that is no package.

    A directory without `__init__.py` is a package only if it is below a source root, or if the file
    needs one for a relative import.
    """
    lowest = _lowest_root(path)
    return source_root(path, lowest) or lowest


def _lowest_root(path: Path) -> Path:
    """Return the innermost directory from which the module can be imported."""
    root = path.parent
    while (root / "__init__.py").is_file():
        root = root.parent
    needed = path.parents[min(_relative_levels(path), len(path.parents) - 1)]
    return root if needed.is_relative_to(root) else needed


def _relative_levels(path: Path) -> int:
    """Return how many directories the relative imports of a file go up, starting with its own."""
    try:
        return max(map(len, _RELATIVE.findall(path.read_bytes())), default=0)
    except OSError:  # A directory has no imports, and importing an unreadable file reports that.
        return 0


def places_of(name: str) -> set[Path] | None:
    """Return the file of the module that `import name` finds, or the directories if it is a
    package. Returns None if there is no such module. `name` contains no dots.
    """
    module = sys.modules.get(name)
    if module is not None:
        places = getattr(module, "__path__", None) or [getattr(module, "__file__", None)]
    else:
        spec = _ordinary_spec(name)
        if spec is None:
            return None
        places = spec.submodule_search_locations or [spec.origin]
    return {Path(place).resolve() for place in places if place}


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


def _ordinary_name(path: Path, lowest: Path, source: Path | None) -> str | None:
    """Return the name by which an ordinary import finds the module, or None."""
    if path.is_file() and _stem(path) is None:
        return None
    names = {base: name for base, name in _names(path, lowest) if _finds(name, base, path)}
    loaded = next((name for name in names.values() if name in sys.modules), None)
    if loaded is not None:
        return loaded
    here = Path.cwd()
    if source is not None:
        # The current directory is in `sys.path` wherever the user happens to be. So it must not
        # decide the name, and neither must an entry that `append_root` has added.
        below = (base for base in names if base.is_relative_to(source))
        chosen = (base for base in below if base != here and base not in _APPENDED)
        return names.get(next(chosen, source))
    # The entries that `append_root` has added to `sys.path` are tried last.
    bases = sorted(names, key=lambda base: base in _APPENDED)
    return names[bases[0]] if bases else None


def _names(path: Path, lowest: Path) -> Iterator[tuple[Path, str]]:
    """Yield each directory that the module is importable from, innermost first, and its name."""
    for base in (lowest, *lowest.parents):
        parts = [*path.parent.relative_to(base).parts, _stem(path) or path.name]
        if any("." in part for part in parts):
            return
        yield base, ".".join(parts)


def _finds(name: str, base: Path, path: Path) -> bool:
    """Return whether `import name` finds the module at `path`, by way of `base`."""
    top, dot, _ = name.partition(".")
    top_place = base / top if dot else path
    if top_place not in (places_of(top) or ()):
        return False
    # A module of this name may have been loaded from another file, before `sys.path` changed.
    return name not in sys.modules or path in (places_of(name) or ())


def _note_former_names(path: Path, lowest: Path, name: str) -> None:
    """Note the other names of the module's package, so that stored classes stay readable.

    Earlier releases chose among these names by the current directory.
    """
    # This counts the parts of the name below the outermost package: 2 for `shop.orders.api`.
    inner_count = len(path.relative_to(lowest).parts) - 1
    package = name.rsplit(".", inner_count)[0]
    for _, other in _names(path, lowest):
        if other != name:
            note_former_module(other.rsplit(".", inner_count)[0], package)


def _own_name(path: Path, lowest: Path, source: Path | None) -> str:
    """Return a name that no other module has, and note the places of the packages in it."""
    base = source or lowest
    is_top_level = source is not None and _is_free(_stem(path) or path.name, path)
    gets_prefix = source is None or path.is_file()
    if base == path.parent and not is_top_level and gets_prefix:
        base = base.parent  # The name then starts with that of the file's directory.
    directories = [
        directory for directory in reversed(path.parents) if directory.is_relative_to(base)
    ]
    name = ""
    for place in (*directories[1:], path):
        part = (_stem(place) or place.name).replace(".", "_")
        preferred = f"{name}.{part}" if name else part
        name = _loaded_name(place) or _free_name(preferred, place)
        PLACES.setdefault(name, Place(str(place), False))
    return name


def _free_name(preferred: str, place: Path) -> str:
    name = preferred
    number = 1
    while not _is_free(name, place):
        number += 1
        name = f"{preferred}_{number}"
    return name


def _is_free(name: str, place: Path) -> bool:
    """Return whether `name` can be the name of the module at `place`."""
    if name in PLACES:
        return PLACES[name].path == str(place)
    occupied = None if "." in name else places_of(name)
    if occupied is None:
        return True
    return bool(occupied) and name not in sys.modules and replaces_installed(place, occupied)


def _stem(path: Path) -> str | None:
    """Return the name of a module's file without its ending, or None if it has another ending than
    Python's.
    """
    endings = (ending for ending in all_suffixes() if path.name.endswith(ending))
    longest = max(endings, key=len, default=None)
    return path.name.removesuffix(longest) if longest else None
