"""Loads the public names of a package when they are first used, so that imports stay fast.

A package lists its names in import statements under `if TYPE_CHECKING:`, where type checkers and
editors find them. Those statements never run. At run time the names come from `lazy_name_table`,
which `make names` generates from the statements.

A *wire name* is the name by which other processes and stored data know a class.
"""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import cache, partial
from importlib import import_module

from holon_actors.util.lazy_name_table import HOMES

# The packages whose errors and values may reach a process that has not imported them.
_WITH_CLASSES = ("flows", "actors", "runtime", "serving", "mesh", "durable", "blocking")


def on_first_use(
    package: str, *, with_submodules: bool = False
) -> tuple[Callable[[str], object], Callable[[], list[str]]]:
    """Return the `__getattr__` and `__dir__` of a package.

    `with_submodules` also imports a module that is used as an attribute of the package.
    """
    loader = _load_name_or_submodule if with_submodules else load
    return partial(loader, package), partial(_list_names, package)


def _load_name_or_submodule(package: str, name: str) -> object:
    if name not in HOMES[package] and name.isidentifier() and not name.startswith("__"):
        submodule = f"{package}.{name}"
        try:
            return import_module(submodule)
        except ModuleNotFoundError as error:
            if error.name != submodule:
                raise
    return load(package, name)


def _list_names(package: str) -> list[str]:
    return sorted({*vars(sys.modules[package]), *HOMES[package]})


def load(package: str, name: str) -> object:
    """Return a public name of a package, and keep it there. Raises `AttributeError`."""
    # The home of a name is "module", or "module:name" if it has another name in that module.
    homes = HOMES[package]
    value: object
    if name == "__all__":
        value = sorted(public for public in homes if not public.startswith("_"))
    elif name not in homes:
        raise AttributeError(f"module {package!r} has no attribute {name!r}")
    elif homes[name] == package:  # the name is that of a subpackage
        value = import_module(f"{package}.{name}")
    else:
        module, _, original_name = homes[name].partition(":")
        attribute = original_name or name
        # Like `from module import attribute`, this also loads a submodule of that name.
        value = getattr(__import__(module, fromlist=[attribute]), attribute)
    setattr(sys.modules[package], name, value)
    return value


def load_own_classes(wire_name: str) -> None:
    """Load Holon's public classes, if a wire name that was not found may be one of them.

    The name does not choose what is imported, because it may come from another process.
    """
    if wire_name.startswith(("holon.", "holon_actors.")):
        _load_classes()


@cache
def _load_classes() -> None:
    import_module("holon_actors.distributed.errors")
    for package in _WITH_CLASSES:
        for home in HOMES[f"holon_actors.{package}"].values():
            import_module(home.partition(":")[0])
