"""The names under which Holon's own errors and values are sent and stored.

Other nodes and stored data know a class by its wire name, so the name must never change. It is
written at the class, and stays when the class moves to another module. Names from 0.1.0 look like
module paths, as that version derived them from the module. New ones are `holon.ClassName`.
"""

import sys
from collections.abc import Callable, Iterator
from typing import TypeVar

C = TypeVar("C", bound=type)

_NAMES = "__holon_wire_names__"

# The usual names of the directory that contains a project's packages.
SOURCE_ROOTS = ("src", "lib", "python")

# The present name of each renamed module or package, by its former name. Like the modules
# themselves, this belongs to the whole process.
_FORMER_MODULES: dict[str, str] = {}
# The modules whose file is the main script of another node.
_SCRIPTS: set[str] = set()
# The loaded classes with a fixed name, by that name.
_CLASSES: dict[str, type] = {}


def wire_named(name: str, *former: str) -> Callable[[C], C]:
    """Fix the wire name of a class. `former` are other names that a release wrote for it.

    Unlike `register_message`, this does not allow the class in messages.
    """

    def decorate(cls: C) -> C:
        setattr(cls, _NAMES, (name, *former))
        _CLASSES[name] = cls
        return cls

    return decorate


def find_wire_named(name: str) -> type | None:
    """Return the loaded class with a fixed name, if there is one."""
    return _CLASSES.get(name)


def stable_name(cls: type) -> str:
    """Return the fixed name of a class, or else its module and qualified name. A subclass does not
    inherit a fixed name.
    """
    names: tuple[str, ...] | None = cls.__dict__.get(_NAMES)
    return f"{cls.__module__}.{cls.__qualname__}" if names is None else names[0]


def former_names(cls: type) -> tuple[str, ...]:
    """Return the names that are still read for a class, but no longer written."""
    names: tuple[str, ...] = cls.__dict__.get(_NAMES, ())
    return names[1:]


def note_former_module(former: str, present: str) -> None:
    """Note that classes of a module or package may have been sent or stored under another name."""
    _FORMER_MODULES[former] = present


def note_script(module: str) -> None:
    """Note that another node runs the file of a module as its script, and calls it `__main__`."""
    _SCRIPTS.add(module)


def other_spellings(name: str) -> Iterator[str]:
    """Yield the names that a user's class may have here, if no class has the name `name`.

    The module in `src/shop/orders.py` is `shop.orders`, but it is `src.shop.orders` in 0.1.0 and in
    programs that import it from the project's directory.
    """
    parts = name.split(".")
    if parts[0] == "__main__" and len(parts) > 1:
        defining = [module for module in tuple(_SCRIPTS) if _defines(module, parts[1])]
        if len(defining) == 1:  # the name does not show which of several scripts has sent it
            yield ".".join([*defining, *parts[1:]])
    for count in range(1, len(parts)):
        present = _FORMER_MODULES.get(".".join(parts[:count]))
        if present is not None:
            yield ".".join([present, *parts[count:]])
        if parts[count - 1] in SOURCE_ROOTS and count < len(parts) - 1:
            yield ".".join(parts[count:])
    yield from (f"{root}.{name}" for root in SOURCE_ROOTS)


def _defines(module: str, name: str) -> bool:
    return getattr(getattr(sys.modules.get(module), name, None), "__module__", None) == module
