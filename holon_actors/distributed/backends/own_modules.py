"""Finds the source of the program's own modules that a flow needs, to send it to a cluster.

A module is the program's own if it was loaded as a flow file or a neighbour of one, or if its file
is outside the standard library and `site-packages`. The source of a loaded module is read once, so
a file that is edited later counts only after the program has reloaded it. IPython's `autoreload`
leaves no sign of a reload, so with that extension the file itself counts.

A *flow file* is a Python file that Holon has loaded by its path, and a *neighbour* is a module
beside it. `PLACES` has the paths of such modules, by module name.
"""

import ast
import logging
import os
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cache, lru_cache
from pathlib import Path

from holon_actors.flows.from_file.naming import places_of
from holon_actors.flows.from_file.neighbours import with_neighbours
from holon_actors.interprocess.module_places import PLACES
from holon_actors.util.libraries import INSTALL_DIRECTORIES

_NEVER_SENT = frozenset({"holon_actors", "holon_transports", "dask", "distributed", "ray"})
_MAIN = ("__main__", "__mp_main__")
_IMPORT_FUNCTIONS = ("import_module", "__import__")
_AUTORELOAD = "IPython.extensions.autoreload"

_log = logging.getLogger("holon_actors")


@dataclass(frozen=True, slots=True)
class Source:
    """A module as the program has it."""

    name: str
    root: str  # The directory that contains the module's top-level package.
    file: str  # The path from `root`. It is a directory for a package without `__init__.py`.
    text: bytes | None  # A directory has None.
    is_placed: bool = field(compare=False)  # `PLACES` says where to import the module from.
    is_flow_file: bool = field(compare=False)
    is_root_on_path: bool = field(compare=False)  # The program has `root` in `sys.path`.

    @property
    def top(self) -> str:
        """The name of its top-level package."""
        return self.name.partition(".")[0]


@dataclass(frozen=True, slots=True)
class _Scan:
    """A module's source, what it imports, and how to tell whether both are still current."""

    source: Source
    imports: frozenset[str]  # Some of these names are attributes, and not modules.
    imports_by_call: bool  # The module calls `import_module` or `__import__`.
    spec: object  # The `__spec__` of the module if it is loaded. A reload replaces the object.
    stamp: object  # The result of `stamp_of` for the file.


# The modules that were read, by name. Like `sys.modules`, this cache belongs to the process.
_scans: dict[str, _Scan] = {}
# The modules that this process was sent. A task that starts jobs passes them on unchanged.
RECEIVED: dict[str, Source] = {}


def sources_of(names: Iterable[str]) -> tuple[Source, ...]:
    """Return the own modules among `names`, and those that they import, sorted by name. Imports in
    functions count too. A module whose file cannot be read is left out.
    """
    sources: dict[str, Source] = {}
    visited: set[str] = set()
    pending = list(names)
    while pending:
        name = pending.pop()
        if name in visited:
            continue
        visited.add(name)
        parent_package, _, _ = name.rpartition(".")
        pending.append(parent_package)
        scan = _current_scan(name)
        if scan is None:
            continue
        sources[name] = scan.source
        pending += scan.imports
        if scan.imports_by_call:
            # The imported names may be computed, so every loaded module of the package counts.
            prefix = f"{scan.source.top}."
            pending += [loaded for loaded in list(sys.modules) if loaded.startswith(prefix)]
    return tuple(sources[name] for name in sorted(sources))


def stamp_of(path: Path) -> tuple[int, int] | None:
    """Return what changes when a file is edited, or None if there is no such file."""
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_mtime_ns, status.st_size


def _current_scan(name: str) -> _Scan | None:
    """Return the scan of an own module, from the cache if possible, or None for other modules."""
    top = name.partition(".")[0]
    if not top or top in _NEVER_SENT or top in _MAIN:
        return None
    spec = getattr(sys.modules.get(name), "__spec__", None)
    cached = _scans.get(name)
    if cached is not None and spec is not None and cached.spec is spec:
        stamp = stamp_of(Path(cached.source.root, cached.source.file))
        if stamp in (None, cached.stamp) or name in RECEIVED:
            return cached
        if _AUTORELOAD not in sys.modules:
            _warn_if_edited(cached.source, stamp)
            return cached
    path = _path_of(name)
    if path is None:
        return None
    if top not in PLACES and not _is_own(path):
        return None
    stamp = stamp_of(path)
    is_same_file = cached is not None and Path(cached.source.root, cached.source.file) == path
    if cached is not None and is_same_file and cached.stamp == stamp:
        scan = _Scan(cached.source, cached.imports, cached.imports_by_call, spec, stamp)
    else:
        try:
            scan = _scan_module(name, path, spec, stamp)
        except OSError:
            return None
    _scans[name] = scan
    return scan


@lru_cache(1024)
def _warn_if_edited(source: Source, stamp: object) -> None:
    """Warn if a module's file differs from what is sent. `stamp` makes that once for each edit."""
    try:
        text = Path(source.root, source.file).read_bytes()
    except OSError:
        return
    if text != source.text:
        _log.warning(
            "%s was edited after its import, so the workers get its old code: reload the module"
            " with importlib.reload(), or restart the program",
            source.file,
        )


def _path_of(name: str) -> Path | None:
    """Return the source file of a module, or the directory of a package in `PLACES` that has none.
    Imports nothing.
    """
    module = sys.modules.get(name)
    if module is not None and getattr(module, "__name__", None) != name:
        return None  # The name is only an alias of another module.
    file = getattr(module, "__dict__", {}).get("__file__")
    if isinstance(file, str):
        return _absolute(file) if file.endswith(".py") else None
    for place in _candidates(name):
        if (place / "__init__.py").is_file():
            return place / "__init__.py"
        if place.is_dir() and name in PLACES:
            return place
        if place.suffix == ".py" and place.is_file():
            return place
    return None


def _candidates(name: str) -> list[Path]:
    """Return where a module may be: files, and directories of packages."""
    if name in PLACES:
        return [Path(PLACES[name].path)]
    package, _, last = name.rpartition(".")
    if not package:
        is_possible = name.isidentifier() and name not in sys.builtin_module_names
        return sorted(places_of(name) or ()) if is_possible else []
    loaded = sys.modules.get(package)
    if loaded is None:
        directories = _candidates(package)
    else:
        package_path = getattr(loaded, "__dict__", {}).get("__path__", ())
        directories = [_absolute(entry) for entry in package_path]
    if package.partition(".")[0] not in PLACES:
        directories = [directory for directory in directories if _is_own(directory)]
    candidates = []
    for directory in directories:
        candidates += [directory / last, directory / f"{last}.py"]
    return candidates


@cache
def _absolute(path: str) -> Path:
    # `Path.resolve` would follow a link, and so take a linked file out of its package.
    return Path(os.path.abspath(path))  # noqa: PTH100


@cache
def _is_own(path: Path) -> bool:
    """Return whether a path is outside the standard library and the installed packages."""
    standard = {sysconfig.get_path("stdlib"), sysconfig.get_path("platstdlib")}
    standard |= {os.path.realpath(directory) for directory in standard}
    is_standard = any(map(path.is_relative_to, standard))
    return INSTALL_DIRECTORIES.isdisjoint(path.parts) and not is_standard


def _scan_module(name: str, path: Path, spec: object, stamp: object) -> _Scan:
    """Read the file of a module, and find what it imports. Raises `OSError`."""
    is_package = path.name == "__init__.py"
    depth = name.count(".") + int(is_package)
    root = path.parents[min(depth, len(path.parents) - 1)]
    text = None if path.is_dir() else path.read_bytes()
    place = PLACES.get(name)
    source = Source(
        name=name,
        root=str(root),
        file=str(path.relative_to(root)),
        text=text,
        is_placed=place is not None,
        is_flow_file=place is not None and place.is_flow_file,
        is_root_on_path=any(Path(entry).resolve() == root.resolve() for entry in sys.path),
    )
    nodes = list(ast.walk(_tree_of(source, path)))
    source = RECEIVED.get(name, source)
    package = name if is_package else name.rpartition(".")[0]
    imports: set[str] = set()
    for node in nodes:
        imports.update(_imported(node, package))
    imports_by_call = any(map(_is_import_call, nodes))
    return _Scan(source, frozenset(imports), imports_by_call, spec, stamp)


def _tree_of(source: Source, path: Path) -> ast.AST:
    """Parse a module. A module with invalid syntax gives an empty tree."""
    text = source.text or b""
    try:
        tree = with_neighbours(text, path) if source.top in PLACES else None
        return tree or ast.parse(text)
    except SyntaxError, ValueError:  # The worker reports the error if it imports the module.
        return ast.Module([], [])


def _imported(node: ast.AST, package: str) -> Iterator[str]:
    """Yield the absolute names that a node imports. Relative imports start from `package`."""
    match node:
        case ast.Import(names=names):
            yield from (alias.name for alias in names)
        case ast.ImportFrom(module=module, names=names, level=level):
            start = package.rsplit(".", level - 1)[0] if level else ""
            base = ".".join(filter(None, (start, module)))
            yield base
            yield from (f"{base}.{alias.name}" for alias in names)
        case ast.Call(args=[ast.Constant(value=str(name)), *_]) if _is_import_call(node):
            if name.startswith("."):
                yield f"{package}{name}"
            else:
                yield name


def _is_import_call(node: ast.AST) -> bool:
    match node:
        case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name)):
            return name in _IMPORT_FUNCTIONS
        case _:
            return False
