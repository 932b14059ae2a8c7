"""Public names of a package that are loaded when they are first used.

The package lists each name once, in import statements under `if TYPE_CHECKING:`: type checkers
and editors find them there. They are compiled although they never run, so this module reads them
from the code of the package. That also works in programs that are shipped without source files.
"""

from __future__ import annotations

import dis
import sys
from collections.abc import Callable
from functools import cache, partial
from importlib import import_module
from importlib.machinery import SourceFileLoader
from importlib.util import find_spec
from itertools import pairwise
from typing import Any

# The packages whose errors and values may reach a process that has not imported them.
_WITH_CLASSES = ("flows", "actors", "runtime", "serving", "mesh", "durable", "blocking")


def on_first_use(package: str) -> tuple[Callable[[str], object], Callable[[], list[str]]]:
    """Return the `__getattr__` and `__dir__` of a package."""
    return partial(load, package), lambda: sorted({*vars(sys.modules[package]), *_homes(package)})


def load_own_classes(wire_name: str) -> None:
    """Load Holon's public classes if a wire name that was not found may be one of them. The name
    does not choose what is imported.
    """
    if wire_name.startswith(("holon.", "holon_actors.")):
        _load_classes()


@cache
def _load_classes() -> None:
    import_module("holon_actors.distributed.errors")
    for part in _WITH_CLASSES:
        for module, _ in _homes(f"holon_actors.{part}").values():
            import_module(module)


def load(package: str, name: str) -> object:
    """Return a public name of a package, and keep it there. Raises `AttributeError`."""
    homes = _homes(package)
    if name == "__all__":
        value: object = sorted(each for each in homes if not each.startswith("_"))
    elif name not in homes:
        raise AttributeError(f"module {package!r} has no attribute {name!r}")
    elif homes[name] == (package, name):
        value = import_module(f"{package}.{name}")
    else:
        module, original = homes[name]
        value = getattr(import_module(module), original)
    setattr(sys.modules[package], name, value)
    return value


@cache
def _homes(package: str) -> dict[str, tuple[str, str]]:
    """Return the module of each public name, and its name there."""
    spec = find_spec(package)
    assert spec is not None
    loader: Any = spec.loader
    if not hasattr(loader, "get_code"):  # that of pytest, which rewrites packages with a plugin
        loader = SourceFileLoader(package, spec.origin or "")
    code = loader.get_code(package)
    homes: dict[str, tuple[str, str]] = {}
    module = ""
    instructions = (each for each in dis.get_instructions(code) if each.opname != "EXTENDED_ARG")
    for instruction, following in pairwise(instructions):
        if instruction.opname == "IMPORT_NAME":
            module = instruction.argval
        elif instruction.opname == "IMPORT_FROM" and module.startswith("holon_"):
            homes[following.argval] = module, instruction.argval
    return homes
