"""Which class a stored name means here.

It is the class with that wire name or alias, or else the one that an imported module has under
that name, as for pickle. Nothing is imported. A file has the same classes whether it is a script or
a module, and from whichever directory it is imported.

An *old* value is one that release 0.14.0 or an earlier one wrote. Those releases also took any
allowed class with the same short name, and their values are still read so. That is frozen.
"""

import sys
from collections.abc import Iterable, Iterator
from functools import lru_cache
from typing import Any, cast

from holon_transports.codec._stored.encoder import REGISTRY_LOCK, stored_name
from holon_transports.codec.classes.own_fields import OWN_PACKAGES
from holon_transports.codec.classes.scripts import closest, same_named
from holon_transports.codec.classes.shapes import is_serializable
from holon_transports.codec.registry import REGISTRY, origin_of


def get_code_state() -> tuple[int, int]:
    """Return a value that changes when a name may mean another class. It keys the caches."""
    return REGISTRY.generation, len(sys.modules)


def subclasses(classes: Iterable[type]) -> Iterator[type]:
    """Yield classes and all their loaded subclasses, each once. Siblings come oldest first."""
    pending = list(classes)
    seen_ids = set(map(id, pending))
    for cls in pending:
        yield cls
        direct: list[type] = type.__subclasses__(cls)
        for subclass in direct:
            if id(subclass) not in seen_ids:
                seen_ids.add(id(subclass))
                pending.append(subclass)


def find_class(name: str) -> type | None:
    """Return the class that a stored name means, or None."""
    with REGISTRY_LOCK:
        allowed = REGISTRY.find(name)
    if allowed is not None:
        aliases = getattr(allowed, "__wire_aliases__", ())
        if name == stored_name(allowed) or name in aliases:
            return allowed
    loaded = _find_in_module(name) or allowed or _find_in_file(name, get_code_state())
    # A file may be loaded twice, as the script and as a module. The hints say which is in use.
    return allowed if allowed and loaded and origin_of(allowed) == origin_of(loaded) else loaded


def is_old_name(short_name: str, classes: Iterable[type]) -> bool:
    """Return whether a name without its module still leads to one of these renamed classes."""
    for cls in classes:
        aliases = getattr(cls, "__wire_aliases__", ())
        if short_name in [alias.rpartition(".")[-1] for alias in aliases]:
            return True
        if _find_in_module(f"{cls.__module__}.{short_name}") is cls:
            return True
    return False


def _find_in_module(name: str) -> type | None:
    parts = name.split(".")
    for count in range(len(parts) - 1, 0, -1):
        holder: Any = sys.modules.get(".".join(parts[:count]))
        for part in parts[count:]:
            holder = getattr(holder, "__dict__", {}).get(part)
        is_class = issubclass(type(holder), type)  # `isinstance` would load a lazy proxy.
        if is_class and is_serializable(holder):
            return cast("type", holder)
    return None


@lru_cache(1024)
def _find_in_file(name: str, _code_state: object) -> type | None:
    """Find a class of a script or of a function, or one whose file has another import path."""
    namesakes = [cls for cls in subclasses([object]) if name.endswith(f".{cls.__qualname__}")]
    return closest(name, filter(is_serializable, namesakes))


def find_namesake(name: str, *, must_keep_name: bool) -> type | None:
    """Return the newest allowed class or subclass with the qualified name in `name`, or None."""
    allowed = [cls for cls in REGISTRY.classes() if not cls.__module__.startswith(OWN_PACKAGES)]
    candidates = same_named(name, subclasses(allowed))
    if must_keep_name:
        candidates = [cls for cls in candidates if _has_name(cls, name)]
    return candidates[-1] if candidates else None


def _has_name(cls: type, name: str) -> bool:
    """Return whether a class has a stored name, also if its file is a script in one process."""
    return stored_name(cls) == name or closest(name, [cls]) is cls
