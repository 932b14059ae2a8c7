"""Finds the source of the program's own modules that a flow needs, to send it to a cluster.

A module is the program's own if it was loaded as a flow file or a neighbour of one, or if its file
is outside the standard library and `site-packages`. The source of a loaded module is read once, so
a file that is edited later counts only after the program has reloaded it.
"""

from __future__ import annotations

import ast
import os
import sys
import sysconfig
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field
from functools import cache
from pathlib import Path

from holon_actors.flows.from_file.naming import places_of
from holon_actors.flows.from_file.neighbours import with_neighbours
from holon_actors.interprocess.module_places import PLACES
from holon_actors.util.libraries import INSTALL_DIRECTORIES

_NEVER_SENT = frozenset({"holon_actors", "holon_transports", "dask", "distributed", "ray"})
_MAIN = ("__main__", "__mp_main__")
_IMPORT_FUNCTIONS = ("import_module", "__import__")


@dataclass(frozen=True, slots=True)
class Source:
    """A module as the program has it."""

    name: str
    root: str  # the directory that contains its top-level package
    file: str  # relative to `root`; a directory for a package without `__init__.py`
    text: bytes | None  # None for a directory
    is_placed: bool = field(compare=False)  # it is in `PLACES`
    is_flow_file: bool = field(compare=False)
    is_root_on_path: bool = field(compare=False)

    @property
    def top(self) -> str:
        """The name of its top-level package."""
        return self.name.partition(".")[0]


@dataclass(frozen=True, slots=True)
class _Read:
    source: Source
    imports: frozenset[str]  # names that may be modules
    imports_by_call: bool
    spec: object  # of the module if it was loaded; a reload replaces it
    stamp: object  # of the file


# By module name. Like `sys.modules`, which it describes, there is one in each process.
_read: dict[str, _Read] = {}
# The modules that this process was sent. A task that starts jobs passes them on unchanged.
RECEIVED: dict[str, Source] = {}


def sources_of(names: Iterable[str]) -> tuple[Source, ...]:
    """Return the own modules among `names`, and those that they import, sorted by name. Imports in
    functions count too. A module whose file cannot be read is left out.
    """
    found: dict[str, Source] = {}
    seen: set[str] = set()
    waiting = list(names)
    while waiting:
        name = waiting.pop()
        if name in seen:
            continue
        seen.add(name)
        waiting.append(name.rpartition(".")[0])
        read = _current(name)
        if read is not None:
            found[name] = read.source
            waiting += read.imports
            if read.imports_by_call:  # the names may be computed
                prefix = f"{read.source.top}."
                waiting += [each for each in list(sys.modules) if each.startswith(prefix)]
    return tuple(found[name] for name in sorted(found))


def stamp_of(path: Path) -> tuple[int, int] | None:
    """Return what changes when a file is edited, or None if there is no such file."""
    try:
        status = path.stat()
    except OSError:
        return None
    return status.st_mtime_ns, status.st_size


def _current(name: str) -> _Read | None:
    top = name.partition(".")[0]
    if not top or top in _NEVER_SENT or top in _MAIN:
        return None
    spec = getattr(sys.modules.get(name), "__spec__", None)
    known = _read.get(name)
    if known is not None and spec is not None and known.spec is spec:
        return known
    path = _path_of(name)
    if path is None or not (top in PLACES or _is_own(path)):
        return None
    stamp = stamp_of(path)
    is_same_file = known is not None and Path(known.source.root, known.source.file) == path
    if known is not None and is_same_file and known.stamp == stamp:
        read = _Read(known.source, known.imports, known.imports_by_call, spec, stamp)
    else:
        try:
            read = _read_module(name, path, spec, stamp)
        except OSError:
            return None
    _read[name] = read
    return read


def _path_of(name: str) -> Path | None:
    """Return the source file of a module, or the directory of a package in `PLACES` that has none.
    Imports nothing.
    """
    module = sys.modules.get(name)
    if module is not None and getattr(module, "__name__", None) != name:
        return None  # an alias
    file = getattr(module, "__dict__", {}).get("__file__")
    if isinstance(file, str):
        return _absolute(file) if file.endswith(".py") else None
    for place in _candidates(name):
        if (place / "__init__.py").is_file():
            return place / "__init__.py"
        if (place.is_dir() and name in PLACES) or (place.suffix == ".py" and place.is_file()):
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
        directories = [
            _absolute(each) for each in getattr(loaded, "__dict__", {}).get("__path__", ())
        ]
    if package.partition(".")[0] not in PLACES:
        directories = [each for each in directories if _is_own(each)]
    return [each / entry for each in directories for entry in (last, f"{last}.py")]


@cache
def _absolute(path: str) -> Path:
    return Path(os.path.abspath(path))  # noqa: PTH100  # a link keeps its place in its package


@cache
def _is_own(path: Path) -> bool:
    standard = {sysconfig.get_path("stdlib"), sysconfig.get_path("platstdlib")}
    standard |= {os.path.realpath(each) for each in standard}
    is_standard = any(map(path.is_relative_to, standard))
    return INSTALL_DIRECTORIES.isdisjoint(path.parts) and not is_standard


def _read_module(name: str, path: Path, spec: object, stamp: object) -> _Read:
    is_package = path.name == "__init__.py"
    root = path.parents[min(name.count(".") + is_package, len(path.parents) - 1)]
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
    imports = {each for node in nodes for each in _imported(node, package)}
    return _Read(source, frozenset(imports), any(map(_is_import_call, nodes)), spec, stamp)


def _tree_of(source: Source, path: Path) -> ast.AST:
    text = source.text or b""
    try:
        return (with_neighbours(text, path) if source.top in PLACES else None) or ast.parse(text)
    except (SyntaxError, ValueError):  # the worker reports it, if it imports the module
        return ast.Module([], [])


def _imported(node: ast.AST, package: str) -> Iterator[str]:
    match node:
        case ast.Import(names=names):
            yield from (alias.name for alias in names)
        case ast.ImportFrom(module=module, names=names, level=level):
            start = package.rsplit(".", level - 1)[0] if level else ""
            base = ".".join(filter(None, (start, module)))
            yield base
            yield from (f"{base}.{alias.name}" for alias in names)
        case ast.Call(args=[ast.Constant(value=str(name)), *_]) if _is_import_call(node):
            yield f"{package}{name}" if name.startswith(".") else name


def _is_import_call(node: ast.AST) -> bool:
    match node:
        case ast.Call(func=ast.Name(id=name) | ast.Attribute(attr=name)):
            return name in _IMPORT_FUNCTIONS
        case _:
            return False
