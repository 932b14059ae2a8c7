"""Looks into an object for what may change, also where its digest does not: into the private
attributes of the user's classes, and into iterators. Libraries keep caches in such places.
"""

from __future__ import annotations

import gc
import sys
from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import count, islice
from operator import length_hint
from random import Random
from types import FunctionType, GeneratorType, ModuleType
from typing import Any

from holon_actors.flows._input_kinds import SCALARS, attributes_of
from holon_actors.util.libraries import is_installed

RANDOM = "random state"  # ends the path of one
_PARTS_MAX = 500
_ITEMS_MAX, _BYTES_MAX = 10_000, 2**17  # of one container or array
_CONTAINERS = (list, tuple, deque, dict, set, frozenset)
_OF_VALUES = ("datetime", "decimal", "fractions", "uuid")
_OBSERVERS = {"_io": "getvalue", "_hashlib": "digest", "queue": "qsize", "asyncio.queues": "qsize"}

Path = tuple[object, ...]


def values_in(
    value: Any, skipped: set[int], package: str, *, with_ids: bool = False
) -> Iterator[tuple[Path, int]]:
    """Yield the path and the hash of each value in the nearest parts of an object. The classes of
    `package` are the user's even if that is installed. Objects with a `skipped` id are left out, or
    `with_ids` count as that id.
    """
    parts: list[tuple[Path, Any]] = [((), value)]
    seen = set[int]()
    for path, part in islice(parts, _PARTS_MAX):
        cls: Any = type(part)
        if with_ids and id(part) in skipped:
            yield (*path, id), id(part)
        if id(part) in seen or id(part) in skipped or issubclass(cls, type | ModuleType):
            continue
        if getattr(cls, "getstate", None) is Random.getstate:
            yield (*path, RANDOM), hash(part.getstate())
        elif hasattr(cls, "_bit_generator"):  # of NumPy
            yield (*path, RANDOM), hash(str(part._bit_generator.state))
        else:
            with suppress(Exception):  # such as for a closed file
                own, inner = _content_of(part, package)
                yield path, hash(own)
                seen.update([id(part)] if inner else ())
                parts += (((*path, step), each) for step, each in islice(inner, _PARTS_MAX))


def _content_of(value: Any, package: str) -> tuple[object, Iterable[tuple[object, Any]]]:
    """Return what is hashed of an object itself, and its parts."""
    cls: Any = type(value)
    if cls in SCALARS or cls is count:
        return value if cls in (str, bytes) else repr(value), ()
    if cls.__module__ in _OF_VALUES:
        return value, ()
    if cls.__module__ in ("builtins", "collections") and issubclass(cls, _CONTAINERS):
        return _items_of(value)
    if hasattr(cls, observer := _OBSERVERS.get(cls.__module__, "")):
        return getattr(value, observer)(), ()
    if cls is bytearray or (cls.__module__ == "numpy" and hasattr(cls, "nbytes")):
        view = memoryview(value)
        return view.tobytes() if view.nbytes <= _BYTES_MAX else None, ()
    if cls is FunctionType:  # without its globals
        return None, enumerate(gc.get_referents(*value.__closure__ or ()))
    if cls is GeneratorType:
        frame = value.gi_frame
        return frame and frame.f_lasti, enumerate(gc.get_referents(value))
    if cls.__module__ in ("builtins", "itertools") and issubclass(cls, Iterator):
        return length_hint(value), enumerate(gc.get_referents(value))
    if _is_of_library(cls.__module__, package):
        return None, ()
    own, items = _items_of(value) if issubclass(cls, _CONTAINERS) else (None, ())
    return own, [*attributes_of(value).items(), *items]


def _items_of(value: Any) -> tuple[object, Iterable[tuple[object, Any]]]:
    if len(value) > _ITEMS_MAX:
        return len(value), ()
    items = [*dict.values(value)] if isinstance(value, dict) else [*value]
    keys = value if isinstance(value, dict | set | frozenset) else range(len(items))
    steps = [None if type(key).__hash__ is object.__hash__ else key for key in keys]
    if SCALARS.issuperset(map(type, items)):
        return (len(value), frozenset(zip(steps, items, strict=True))), ()
    return (len(value), frozenset(steps)), zip(steps, items, strict=True)


def _is_of_library(module: str, package: str) -> bool:
    if (root := module.partition(".")[0]) == package or module == "types":
        return False
    file = getattr(sys.modules.get(module), "__file__", None) or ""
    is_holon = root in ("holon_actors", "holon_transports")
    return is_holon or root in sys.stdlib_module_names or is_installed(file)
