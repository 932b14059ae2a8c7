"""Lets Python import flow files and their neighbours, although they are not on `sys.path`.

`naming` notes the *place*, a file or a directory, of each such module in `module_places.PLACES`.
`PlaceFinder` looks names up there. Its loaders rewrite the imports in a module, so that they find
the files beside it (see `neighbours`).

A *flow file* is a Python file that the user has named, as in `load_flow(path)`. Its *neighbours*
are the modules beside it, which it may import by their plain names.
"""

import sys
from collections.abc import Iterable, Sequence
from importlib.machinery import (
    BYTECODE_SUFFIXES,
    EXTENSION_SUFFIXES,
    SOURCE_SUFFIXES,
    ExtensionFileLoader,
    FileFinder,
    ModuleSpec,
    PathFinder,
    SourceFileLoader,
    SourcelessFileLoader,
)
from importlib.util import spec_from_file_location
from pathlib import Path
from types import CodeType, ModuleType
from typing import Any

from holon_actors.flows.from_file.aliases import (
    neighbours_importable,
    spec_through_root,
    spec_within_alias,
)
from holon_actors.flows.from_file.neighbours import with_neighbours
from holon_actors.flows.from_file.source_roots import replaces_installed
from holon_actors.interprocess.module_places import PLACES, Place, share_with_children


class NeighbourLoader(SourceFileLoader):
    """Loads a module whose imports find the neighbours of its file."""

    def get_code(self, fullname: str) -> CodeType | None:
        """Return the code of the module."""
        tree = with_neighbours(self.get_data(self.path), Path(self.path))
        if tree is None:
            return super().get_code(fullname)
        code: CodeType = compile(tree, self.path, "exec", dont_inherit=True)
        return code


class FlowFileLoader(NeighbourLoader):
    """Loads a file that the user named. Writes no bytecode, as the directory is the user's."""

    def exec_module(self, module: ModuleType) -> None:
        """Run the file. Meanwhile `import_module` finds its neighbours too."""
        share_with_children()
        with neighbours_importable(Path(self.path)):
            super().exec_module(module)

    def set_data(self, *_args: object, **_options: object) -> None:
        """Write nothing."""


_LOADERS: tuple[tuple[Any, list[str]], ...] = (
    (ExtensionFileLoader, EXTENSION_SUFFIXES),
    (NeighbourLoader, SOURCE_SUFFIXES),
    (SourcelessFileLoader, BYTECODE_SUFFIXES),
)


class PlaceFinder:
    """Finds the modules with a noted place, and those within such packages. Has no state."""

    @classmethod
    def install(cls) -> None:
        """Put the finder before the others, which would load the same files without neighbours."""
        if cls not in sys.meta_path:
            sys.meta_path.insert(0, cls)

    @classmethod
    def find_spec(
        cls, name: str, path: Sequence[str] | None = None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return the spec of a module from a flow file or of a neighbour, or None for others."""
        place = PLACES.get(name)
        if place is not None:
            return _spec_at(name, place, path)
        if path is not None and PLACES:
            alias = spec_through_root(name, path)
            if alias is not None:
                return alias
        if path is not None and name.partition(".")[0] in PLACES:
            return _spec_within(path, name)
        return spec_within_alias(name)


def _spec_at(name: str, place: Place, path: Sequence[str] | None) -> ModuleSpec | None:
    """Return the spec of the module at a noted place, or None if the place is gone or the name
    belongs to another module.
    """
    ordinary = PathFinder.find_spec(name, path)
    where = Path(place.path)
    ordinary_places = set() if ordinary is None else _places_in(ordinary)
    if (
        ordinary_places
        and place.path not in ordinary_places
        and not replaces_installed(where, map(Path, ordinary_places))
    ):
        return None  # `sys.path` has changed, and the name now belongs to another module
    if where.is_dir():
        return _package_at(name, where)
    if not where.is_file():
        return None
    if where.name.endswith((*EXTENSION_SUFFIXES, *BYTECODE_SUFFIXES)):
        return _spec_within([str(where.parent)], name)
    loader = FlowFileLoader if place.is_flow_file else NeighbourLoader
    return spec_from_file_location(name, where, loader=loader(name, str(where)))


def _package_at(name: str, directory: Path) -> ModuleSpec | None:
    file = directory / "__init__.py"
    inner = [str(directory)]
    if file.is_file():
        loader = NeighbourLoader(name, str(file))
        return spec_from_file_location(name, file, loader=loader, submodule_search_locations=inner)
    spec = ModuleSpec(name, None, is_package=True)
    spec.submodule_search_locations = inner
    return spec


def _spec_within(directories: Iterable[str], name: str) -> ModuleSpec | None:
    """Return the spec of a module in one of the directories of its package."""
    namespace = None
    for directory in directories:
        spec = FileFinder(directory, *_LOADERS).find_spec(name)
        if spec is not None and spec.loader is not None:
            return spec
        namespace = namespace or spec
    return namespace


def _places_in(spec: ModuleSpec) -> set[str]:
    """Return the directories of a package, or the file of a module, as resolved paths."""
    places = spec.submodule_search_locations or [spec.origin or ""]
    return {str(Path(place).resolve()) for place in places}
