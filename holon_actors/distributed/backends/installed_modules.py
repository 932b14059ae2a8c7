"""Makes the modules that programs have sent importable in a process of a cluster.

If this machine has the same files, they are imported from where they are. Otherwise all are written
to a temporary directory, with links to whatever lies beside the originals, such as data files.
Either way they are ordinary files, so the processes of isolated stages can import them too.

A *root* is a directory that contains a top-level package. A *stamp* is a file's time and size.
"""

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

# At most this many entries of one original directory are linked.
_LINKS_MAX = 10_000

_PackageKey = tuple[str, str]  # The name of a top-level package, and its root in the program.


class InstalledModules:
    """The modules that this process was sent: one version of each. A process has one instance,
    which is not thread-safe.
    """

    def __init__(self) -> None:
        # The installed modules by name. `own_modules` reads the same dict.
        self._sources = RECEIVED
        self._roots: dict[_PackageKey, Path] = {}  # The root of each package on this machine.
        self._stamps: dict[Path, object] = {}  # Only files that were not copied have a stamp.
        # The directory of the copied modules, or None if the modules are imported where they are.
        self._copies: TemporaryDirectory[str] | None = None
        self._path_entries: list[str] = []  # What this class has added to `sys.path`.

    def is_outdated(self) -> bool:
        """Return whether a file was edited, so that an import could find other code."""
        return any(stamp_of(path) != stamp for path, stamp in self._stamps.items())

    def add(self, sources: Sequence[Source]) -> bool:
        """Make modules importable. Returns False if that takes a `clear`, because this process has
        other versions. Raises `ImportError` if another package hides one.
        """
        new = [source for source in sources if self._sources.get(source.name) != source]
        if any(source.name in self._sources for source in new) or self.is_outdated():
            return False
        packages = {key: list(group) for key, group in groupby(new, _package_key)}
        roots = self._roots_of(packages)
        if roots is None:
            return False
        for source in new:
            if _is_stale(source, roots[_package_key(source)] / source.file):
                return False
        for key, package in packages.items():
            self._roots[key] = roots[key]
            self._install(package, roots[key])
        return True

    def _roots_of(
        self, packages: dict[_PackageKey, list[Source]]
    ) -> dict[_PackageKey, Path] | None:
        """Return where packages will be imported from, or None if `clear` must come first.

        A flow file finds its neighbours by their paths, so either all packages are copies or none.
        """
        if self._copies is None:
            local = {key: self._root_with(package) for key, package in packages.items()}
            if None not in local.values():
                return {key: root for key, root in local.items() if root is not None}
            if self._sources:
                return None
            self._copies = TemporaryDirectory(prefix="holon-code-", ignore_cleanup_errors=True)
        copies = Path(self._copies.name).resolve()
        return {(top, root): copies.joinpath(*Path(root).parts[1:]) for top, root in packages}

    def _root_with(self, package: list[Source]) -> Path | None:
        """Return a directory of this machine that has exactly these files."""
        first = package[0]
        root_in_use = self._roots.get(_package_key(first))
        roots = _roots_here(first) if root_in_use is None else [root_in_use]
        for root in roots:
            if all(_has(root, source) for source in package):
                return root
        return None

    def _install(self, package: list[Source], root: Path) -> None:
        """Make the modules of one top-level package importable from `root`. If this process uses
        copies, the files are written there first.
        """
        first = package[0]
        original = None  # The root of this machine's own version of the package, if it has one.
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
        """Make imports find the source's package in `root`. Raises `ImportError` if they cannot."""
        package_path = (root / Path(source.file).parts[0]).resolve()
        places_before = places_of(source.top) or set()
        needs_path_entry = source.is_root_on_path or not places_before
        if places_before and package_path not in places_before:
            sys.path.insert(0, str(root))  # The root has to precede the other version.
            self._path_entries.append(str(root))
        elif needs_path_entry and str(root) not in sys.path:
            sys.path.append(str(root))
            self._path_entries.append(str(root))
        if not _is_found_at(source.top, package_path) and not places_before:
            # `sys.path` cannot find a package whose directory has another name.
            PLACES[source.top] = Place(str(package_path), False)
        if not _is_found_at(source.top, package_path):
            del self._sources[source.name]
            other_places = ", ".join(sorted(map(str, places_before)))
            raise ImportError(
                f"the worker has another module named {source.top!r}, at {other_places}: rename"
                f" {Path(source.root, Path(source.file).parts[0])}",
                name=source.top,
            )

    def clear(self, incoming: Iterable[Source] = ()) -> None:
        """Unload the modules, and this process's versions of `incoming`."""
        sources = (*self._sources.values(), *incoming)
        names = {source.name for source in sources}
        prefixes = tuple(f"{name}." for name in names)
        _unload(lambda name: name in names or name.startswith(prefixes))
        for entry in self._path_entries:
            with suppress(ValueError):
                sys.path.remove(entry)
        if self._copies is not None:
            self._copies.cleanup()
        self._sources.clear()
        self._roots = {}
        self._stamps = {}
        self._path_entries = []
        self._copies = None


def _package_key(source: Source) -> _PackageKey:
    return source.top, source.root


def _is_found_at(name: str, path: Path) -> bool:
    return path in (places_of(name) or ())


def _roots_here(source: Source, excluded: Path | None = None) -> list[Path]:
    """Return the directories of this machine that have some version of a top-level package."""
    entry = Path(source.file).parts[0]
    installed = sorted(place.parent for place in places_of(source.top) or ())
    roots = (Path(source.root), *installed)
    return [root for root in roots if root != excluded and stamp_of(root / entry) is not None]


def _has(root: Path, source: Source) -> bool:
    path = root / source.file
    try:
        return path.is_dir() if source.text is None else path.read_bytes() == source.text
    except OSError:
        return False


def _is_stale(source: Source, path: Path) -> bool:
    """Return whether the module is already imported, and may have other code than `path` has."""
    module = sys.modules.get(source.name)
    if module is None:
        return False
    if source.text is None:
        return str(path) not in getattr(module, "__path__", ())
    try:
        if path.stat().st_mtime >= psutil.Process().create_time():
            return True  # The file may have changed since the import.
        loaded_file = getattr(module, "__file__", None) or ""
        return not path.samefile(loaded_file)
    except OSError:
        return True


def _remove_older_bytecode(path: Path) -> None:
    """Delete bytecode that is older than its source. Python compares only the size and the second
    of the last change, so it may take such bytecode for current.
    """
    bytecode = Path(cache_from_source(str(path)))
    with suppress(OSError):
        if bytecode.stat().st_mtime_ns < path.stat().st_mtime_ns:
            bytecode.unlink()


def _make_directory(copies: Path, root: Path) -> None:
    """Create the directory `root` below `copies`.

    A link on the way is replaced with a real directory that has a link to each entry, so that
    writing below `root` cannot change the original files.
    """
    for directory in (*reversed(root.parents), root):
        if directory.is_relative_to(copies):
            if directory.is_symlink():
                original = directory.readlink()
                directory.unlink()
                directory.mkdir()
                _link_entries(original, directory)
            directory.mkdir(exist_ok=True)


def _write(source: Source, root: Path, original: Path | None) -> None:
    """Write a module below `root`. Its directories get links to the entries below `original`."""
    file = Path(source.file)
    directories = list(reversed(file.parents))
    if source.text is None:  # The module is itself a directory.
        directories.append(file)
    for directory in directories:
        copy = root / directory
        if copy.is_symlink():
            copy.unlink()
        is_new = not copy.exists()
        copy.mkdir(exist_ok=True)
        # What is beside a package belongs to the program only if the program imports from there.
        is_used_root = not directory.parts and source.is_root_on_path and source.name == source.top
        needs_links = is_new or is_used_root
        if original is not None and needs_links:
            _link_entries(original / directory, copy)
    if source.text is not None:
        (root / file).unlink(missing_ok=True)  # Writing through a link would change the original.
        (root / file).write_bytes(source.text)


def _link_entries(original: Path, copy: Path) -> None:
    """Put a link into `copy` for each entry of `original` that `copy` lacks."""
    with suppress(OSError):  # This machine may lack the directory.
        for entry in islice(original.iterdir(), _LINKS_MAX):
            if entry.name != "__pycache__":
                with suppress(FileExistsError):
                    (copy / entry.name).symlink_to(entry)


def _unload(matches: Callable[[str], bool]) -> None:
    """Forget the modules whose names match, with their places and their message classes."""
    for name in sorted(filter(matches, list(sys.modules))):
        module = sys.modules[name]
        if str(getattr(module, "__file__", "")).endswith(tuple(EXTENSION_SUFFIXES)):
            continue  # A compiled module cannot be loaded twice.
        del sys.modules[name]
        package, _, last = name.rpartition(".")
        getattr(sys.modules.get(package), "__dict__", {}).pop(last, None)
    for name in filter(matches, list(PLACES)):
        del PLACES[name]
    REGISTRY.forget(lambda cls: matches(cls.__module__))
