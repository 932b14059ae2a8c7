"""Lets the module of a flow file be imported under an *alias*, without being loaded twice.

A *flow file* is a Python file that the user has named, as in `load_flow(path)`. Its *neighbours*
are the modules beside it, which it may import by their plain names. A *source root* is a directory,
such as `src`, that holds top-level packages. The module keeps its real `__name__`. There are two
kinds of alias:

- The plain name of a neighbour, while a flow file is loaded: for `import_module("place")` and the
  like, which are no import statements.
- A name that includes the source root: `src.shop.orders` for `shop.orders`.
"""

import sys
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from importlib import import_module
from importlib.abc import Loader
from importlib.machinery import ModuleSpec
from pathlib import Path
from threading import local
from types import ModuleType

from holon_actors.flows.from_file.naming import places_of
from holon_actors.flows.from_file.neighbours import neighbour
from holon_actors.interprocess.module_places import PLACES, import_roots


class _Loading(local):
    """The flow file that this thread loads, and the aliases that were used meanwhile."""

    def __init__(self) -> None:
        self.file: Path | None = None
        self.aliases: list[str] = []


_loading = _Loading()


@contextmanager
def neighbours_importable(file: Path) -> Iterator[None]:
    """Within the block, this thread can import the neighbours of `file` by their plain names."""
    outer = _loading.file, _loading.aliases
    _loading.file = file
    _loading.aliases = []
    try:
        yield
    finally:
        for name in _loading.aliases:
            sys.modules.pop(name, None)
        _loading.file, _loading.aliases = outer


def spec_within_alias(name: str) -> ModuleSpec | None:
    """Return a spec that leads to a module in a package that was imported by an alias, or None for
    other names.
    """
    package, _, inner = name.rpartition(".")
    if package not in _loading.aliases:
        return None
    return ModuleSpec(name, _AliasLoader(f"{sys.modules[package].__name__}.{inner}"))


def spec_through_root(name: str, path: Sequence[str]) -> ModuleSpec | None:
    """Return a spec for an alias that includes a source root, such as `src.shop` for `shop`, or
    None for other names. Without this, the module would be loaded twice.
    """
    package, _, inner = name.rpartition(".")
    real_name = getattr(sys.modules.get(package), "__name__", package)
    if real_name != package:  # The package itself was imported by an alias.
        tops = {noted_name.partition(".")[0] for noted_name in PLACES}
        is_alias = real_name.partition(".")[0] in tops and package.endswith(f".{real_name}")
        return ModuleSpec(name, _AliasLoader(f"{real_name}.{inner}")) if is_alias else None
    roots = set(import_roots().values()).intersection(path)
    if roots and any(str(place.parent) in roots for place in places_of(inner) or ()):
        return ModuleSpec(name, _AliasLoader(inner))
    return None


class AliasFinder:
    """Finds modules by their aliases, if no other finder knows the name."""

    # `naming` skips finders with this attribute when it asks what an ordinary import would find.
    finds_aliases = True

    @classmethod
    def install(cls) -> None:
        """Add the finder to `sys.meta_path`, once."""
        if cls not in sys.meta_path:
            sys.meta_path.append(cls)

    @classmethod
    def find_spec(
        cls, name: str, path: Sequence[str] | None = None, _target: ModuleType | None = None
    ) -> ModuleSpec | None:
        """Return a spec that leads to the module of the alias, or None for other names."""
        if path is not None or _loading.file is None:
            return None
        own_name = neighbour(_loading.file, name)
        return None if own_name is None else ModuleSpec(name, _AliasLoader(own_name))


class _AliasLoader(Loader):
    """Imports the module of another name, and puts it into `sys.modules` under the alias."""

    def __init__(self, own_name: str) -> None:
        self._own_name = own_name

    def exec_module(self, module: ModuleType) -> None:
        del sys.modules[module.__name__]  # a circular import must not get this empty module
        # The importer returns what is in `sys.modules` afterwards.
        sys.modules[module.__name__] = import_module(self._own_name)
        _loading.aliases.append(module.__name__)
