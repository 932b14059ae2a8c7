"""Public names of a package that are loaded when they are first used.

The package lists each name once, in import statements under `if TYPE_CHECKING:`: type checkers
and editors find them there. They are compiled although they never run, so this module reads them
from the code of the package. That also works in programs that are shipped without source files.
"""

from __future__ import annotations

import dis
import sys
from functools import cache
from importlib import import_module
from importlib.machinery import SourceFileLoader
from importlib.util import find_spec
from typing import Any

__all__ = ["load"]


def load(package: str, name: str) -> object:
    """Return a public name of a package, and keep it there. Raises `AttributeError`."""
    homes = _homes(package)
    if name == "__all__":
        value: object = sorted(homes)
    elif name not in homes:
        raise AttributeError(f"module {package!r} has no attribute {name!r}")
    elif homes[name] == package:
        value = import_module(f"{package}.{name}")
    else:
        value = getattr(import_module(homes[name]), name)
    setattr(sys.modules[package], name, value)
    return value


@cache
def _homes(package: str) -> dict[str, str]:
    """Return the module of each public name."""
    spec = find_spec(package)
    assert spec is not None
    loader: Any = spec.loader
    if not hasattr(loader, "get_code"):  # that of pytest, which rewrites packages with a plugin
        loader = SourceFileLoader(package, spec.origin or "")
    code = loader.get_code(package)
    homes: dict[str, str] = {}
    names: object = None
    for instruction in dis.get_instructions(code):
        if instruction.opname == "LOAD_CONST":
            names = instruction.argval
        elif instruction.opname == "IMPORT_NAME" and instruction.argval.startswith("holon_"):
            assert isinstance(names, tuple)
            homes |= dict.fromkeys(names, instruction.argval)
    return homes
