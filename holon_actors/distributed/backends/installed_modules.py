"""Makes the modules that programs have sent importable in a process of a cluster.

If this machine has the same files, they are imported from where they are. Otherwise all are written
to a temporary directory, with links to whatever lies beside the originals, such as data files.
Either way they are ordinary files, so the processes of isolated stages can import them too.
"""

from __future__ import annotations

import importlib
import sys
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from importlib.machinery import EXTENSION_SUFFIXES
from importlib.util import cache_from_source
from itertools import groupby, islice
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
from holon_transports.codec.registry import REGISTRY

from holon_actors.distributed.backends.own_modules import RECEIVED, Source, stamp_of
from holon_actors.flows.from_file.naming import places_of
from holon_actors.interprocess.module_places import PLACES, Place

_LINKS_MAX = 10_000  # in one directory


class InstalledModules:
    """The modules that this process was sent: one version of each. A process has one instance,
    which is not thread-safe.
    """

    def __init__(self) -> None:
        self._sources = RECEIVED
        self._roots: dict[tuple[str, str], Path] = {}  # here, by package and the program's root
        self._stamps: dict[Path, object] = {}  # of the files that are used where they are
        self._copies: TemporaryDirectory[str] | None = None
        self._path_entries: list[str] = []

    def is_outdated(self) -> bool:
        """Return whether a file was edited, so that an import could find other code."""
        return any(stamp_of(path) != stamp for path, stamp in self._stamps.items())

    def add(self, sources: Sequence[Source]) -> bool:
        """Make modules importable. Returns False if that takes a `clear`, because this process has
        other versions. Raises `ImportError` if another package hides one.
        """
        new = [each for each in sources if self._sources.get(each.name) != each]
        if any(each.name in self._sources for each in new) or self.is_outdated():
            return False
        packages = {key: list(group) for key, group in groupby(new, lambda s: (s.top, s.root))}
        roots = self._roots_of(packages)
        if roots is None:
            return False
        if any(_is_stale(each, roots[each.top, each.root] / each.file) for each in new):
            return False
        for key, package in packages.items():
            self._roots[key] = roots[key]
            self._install(package, roots[key])
        return True

    def _roots_of(
        self, packages: dict[tuple[str, str], list[Source]]
    ) -> dict[tuple[str, str], Path] | None:
        """Return where packages will be imported from. A flow file finds its neighbours by their
        paths, so either all packages are copies or none.
        """
        if self._copies is None:
            found = {key: self._root_with(package) for key, package in packages.items()}
            if None not in found.values():
                return {key: root for key, root in found.items() if root is not None}
            if self._sources:
                return None
            self._copies = TemporaryDirectory(prefix="holon-code-", ignore_cleanup_errors=True)
        copies = Path(self._copies.name).resolve()
        return {(top, root): copies.joinpath(*Path(root).parts[1:]) for top, root in packages}

    def _root_with(self, package: list[Source]) -> Path | None:
        """Return a directory of this machine that has exactly these files."""
        first = package[0]
        known = self._roots.get((first.top, first.root))
        roots = _roots_here(first) if known is None else [known]
        return next((root for root in roots if all(_has(root, each) for each in package)), None)

    def _install(self, package: list[Source], root: Path) -> None:
        first, original = package[0], None
        if self._copies is not None:
            original = next(iter(_roots_here(first, root)), None)
            _make_directory(Path(self._copies.name).resolve(), root)
        for source in package:
            path = root / source.file
            if self._copies is not None:
                _write(source, root, original)
            elif source.text is not None:
                self._stamps[path] = stamp_of(path)
                _remove_older_bytecode(path)
            self._sources[source.name] = source
            if source.is_placed:
                place = path.parent if path.name == "__init__.py" else path
                PLACES[source.name] = Place(str(place), source.is_flow_file)
        importlib.invalidate_caches()
        self._make_findable(first, root)

    def _make_findable(self, source: Source, root: Path) -> None:
        wanted = (root / Path(source.file).parts[0]).resolve()
        found = places_of(source.top) or set()
        if found and wanted not in found:
            sys.path.insert(0, str(root))
            self._path_entries.append(str(root))
        elif (source.is_root_on_path or not found) and str(root) not in sys.path:
            sys.path.append(str(root))
            self._path_entries.append(str(root))
        if wanted not in (places_of(source.top) or ()) and not found:
            PLACES[source.top] = Place(str(wanted), False)  # its directory has another name
        if wanted not in (places_of(source.top) or ()):
            del self._sources[source.name]
            others = ", ".join(sorted(map(str, found)))
            raise ImportError(
                f"the worker has another module named {source.top!r}, at {others}: rename"
                f" {Path(source.root, Path(source.file).parts[0])}",
                name=source.top,
            )

    def clear(self, others: Iterable[Source] = ()) -> None:
        """Unload the modules, and this process's versions of `others`."""
        sources = (*self._sources.values(), *others)
        names = {each.name for each in sources}
        prefixes = tuple(f"{name}." for name in names)
        _unload(lambda name: name in names or name.startswith(prefixes))
        for entry in self._path_entries:
            with suppress(ValueError):
                sys.path.remove(entry)
        if self._copies is not None:
            self._copies.cleanup()
        self._sources.clear()
        self._roots, self._stamps, self._path_entries = {}, {}, []
        self._copies = None


def _roots_here(source: Source, but: Path | None = None) -> list[Path]:
    """Return the directories of this machine that have some version of a top-level package."""
    entry = Path(source.file).parts[0]
    installed = sorted(place.parent for place in places_of(source.top) or ())
    roots = (Path(source.root), *installed)
    return [root for root in roots if root != but and stamp_of(root / entry) is not None]


def _has(root: Path, source: Source) -> bool:
    path = root / source.file
    try:
        return path.is_dir() if source.text is None else path.read_bytes() == source.text
    except OSError:
        return False


def _is_stale(source: Source, path: Path) -> bool:
    """Return whether something else has imported the module, perhaps from other code."""
    module = sys.modules.get(source.name)
    if module is None:
        return False
    if source.text is None:
        return str(path) not in getattr(module, "__path__", ())
    try:
        is_older = path.stat().st_mtime < psutil.Process().create_time()
        return not (is_older and path.samefile(getattr(module, "__file__", None) or ""))
    except OSError:
        return True


def _remove_older_bytecode(path: Path) -> None:
    """Python compares only the size and the second of the last change, and would use it."""
    bytecode = Path(cache_from_source(str(path)))
    with suppress(OSError):
        if bytecode.stat().st_mtime_ns < path.stat().st_mtime_ns:
            bytecode.unlink()


def _make_directory(copies: Path, root: Path) -> None:
    """Create a directory below `copies`. No link on the way may lead to the originals."""
    for each in (*reversed(root.parents), root):
        if each.is_relative_to(copies):
            if each.is_symlink():
                original = each.readlink()
                each.unlink()
                each.mkdir()
                _link_entries(original, each)
            each.mkdir(exist_ok=True)


def _write(source: Source, root: Path, original: Path | None) -> None:
    """Write a module below `root`. Its directories get links to the entries below `original`."""
    file = Path(source.file)
    directories = [*reversed(file.parents), *([file] if source.text is None else [])]
    for each in directories:
        if (root / each).is_symlink():
            (root / each).unlink()
        is_new = not (root / each).exists()
        (root / each).mkdir(exist_ok=True)
        # What is beside a package belongs to the program only if the program imports from there.
        is_used_root = not each.parts and source.is_root_on_path and source.name == source.top
        if original is not None and (is_new or is_used_root):
            _link_entries(original / each, root / each)
    if source.text is not None:
        (root / file).unlink(missing_ok=True)  # a link, through which the original would change
        (root / file).write_bytes(source.text)


def _link_entries(original: Path, copy: Path) -> None:
    with suppress(OSError):  # this machine lacks the directory
        for entry in islice(original.iterdir(), _LINKS_MAX):
            if entry.name != "__pycache__":
                with suppress(FileExistsError):
                    (copy / entry.name).symlink_to(entry)


def _unload(is_meant: Callable[[str], bool]) -> None:
    for name in sorted(filter(is_meant, list(sys.modules))):
        module = sys.modules[name]
        if str(getattr(module, "__file__", "")).endswith(tuple(EXTENSION_SUFFIXES)):
            continue  # compiled modules cannot be loaded twice
        del sys.modules[name]
        package, _, last = name.rpartition(".")
        getattr(sys.modules.get(package), "__dict__", {}).pop(last, None)
    for name in filter(is_meant, list(PLACES)):
        del PLACES[name]
    REGISTRY.forget(lambda cls: is_meant(cls.__module__))
