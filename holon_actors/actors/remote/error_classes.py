"""Names the class of a stored exception, and finds it again among the classes that are loaded.

A class of Python, Holon or an installed package is found only within that package. A class of the
user's own files is also found if its file is run in another way, or has moved.
"""

from __future__ import annotations

import sys
import sysconfig
from contextlib import suppress
from functools import lru_cache
from typing import Any
from weakref import WeakValueDictionary

from holon_transports.codec.registry import REGISTRY, hinted_classes
from holon_transports.codec.stored import REGISTRY_LOCK, same_named, stored_name, subclasses

from holon_actors.typed_values.hints import hints_of, resolved_hints
from holon_actors.util.lazy_names import load_own_classes
from holon_actors.util.libraries import is_installed
from holon_actors.util.wire_names import former_names

# Marks a class that was made for a stored exception.
STAND_IN = "_holon_stand_in"

_BASES_MAX = 16

# A function may make several classes of one name, as botocore does for each client. By that name:
# the class that was stored last, and the one that was the newest at that time.
_LAST_STORED: WeakValueDictionary[str, type] = WeakValueDictionary()
_NEWEST_THEN: WeakValueDictionary[str, type] = WeakValueDictionary()


def identity_of(cls: type) -> list[list[Any]]:
    """Return, for a class and for each of its bases, the stored name, the qualified name, and
    whether it is from the user's own files.
    """
    name = stored_name(cls)
    if not _is_bound(cls) and (same := _with_name(name)):
        _LAST_STORED[name] = cls
        _NEWEST_THEN[name] = same[-1]
    bases = [base for base in cls.__mro__ if issubclass(base, BaseException)]
    kept = [base for base in bases if base not in (Exception, BaseException)][:_BASES_MAX]
    return [[stored_name(base), base.__qualname__, _is_own(base)] for base in kept or [cls]]


def find_class(identity: list[Any]) -> type | None:
    """Return the loaded class that an item of `identity_of` means, or None."""
    name, qualified, is_own = identity
    module = name.removesuffix(f".{qualified}")
    bound = _bound_to(module, qualified)
    if isinstance(bound, type) and issubclass(bound, BaseException):
        return bound
    found = _with_name(name)
    if not found:
        load_own_classes(name)
        found = _with_name(name)
    if not found:
        alike = [cls for cls in _loaded() if cls.__qualname__ == qualified]
        if is_own:
            found = same_named(name, filter(_is_own, alike))
        else:
            package = name.partition(".")[0]
            found = [cls for cls in alike if cls.__module__.partition(".")[0] == package]
        # A file may be an installed module in one process, and the script in another.
        found = found or [cls for cls in alike if _is_same_file(name, cls)]
    if not found:
        return None
    if _NEWEST_THEN.get(name) is found[-1] and not _is_bound(found[-1]):
        return _LAST_STORED.get(name, found[-1])
    return next(filter(_is_bound, found), found[-1])


def _loaded() -> list[type]:
    return [cls for cls in subclasses([BaseException]) if STAND_IN not in vars(cls)]


def _with_name(name: str) -> list[type]:
    return [cls for cls in _loaded() if stored_name(cls) == name or name in former_names(cls)]


def _is_same_file(name: str, cls: type) -> bool:
    names = name, stored_name(cls)
    modules = [each.removesuffix(f".{cls.__qualname__}").rstrip(")") for each in names]
    files = {module.replace("/", ".").rpartition(".")[2] for module in modules}
    return len(files) == 1 and any(each.startswith("__main__(") for each in names)


def _bound_to(module: str, qualified: str) -> object:
    """Return what a loaded module has under a name. A lazy module's `__getattr__` is not called."""
    found: object = sys.modules.get(module)
    for part in qualified.split("."):
        found = getattr(found, "__dict__", {}).get(part)
    return found


def _is_bound(cls: type) -> bool:
    return _bound_to(cls.__module__, cls.__qualname__) is cls


def _is_own(cls: type) -> bool:
    package = cls.__module__.partition(".")[0]
    if package in ("builtins", "holon_actors", "holon_transports"):
        return False
    module = sys.modules.get(cls.__module__) or sys.modules.get(package)
    file = getattr(module, "__dict__", {}).get("__file__")
    if package == "__main__" or not isinstance(file, str):
        return package not in sys.stdlib_module_names
    return not (is_installed(file) or file.startswith(_standard_library()))


@lru_cache(1)
def _standard_library() -> str:
    return sysconfig.get_path("stdlib")


def allow_attribute_types(cls: type) -> None:
    """Allow the classes that the hints of an exception's fields and constructor name."""
    with REGISTRY_LOCK:
        for hinted in _attribute_types(cls):
            REGISTRY.add_hinted(hinted)


@lru_cache(256)
def _attribute_types(cls: type) -> list[type]:
    with suppress(Exception):  # an annotation is any expression
        return hinted_classes([*resolved_hints(cls).values(), *hints_of(cls).values()])
    return []
