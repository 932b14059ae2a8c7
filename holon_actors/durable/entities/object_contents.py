"""Looks into any object for what may change, also where it has no digest or keeps that private."""

from __future__ import annotations

import gc
from itertools import count, islice
from operator import length_hint
from random import Random
from types import FunctionType, ModuleType
from typing import Any

from holon_transports.codec.stored import is_data

from holon_actors.flows._input_kinds import attributes_of

_PARTS_MAX = 500
_SERVICES = ("asyncio", "logging", "holon_actors", "holon_transports")  # change on their own


def values_in(value: Any) -> tuple[tuple[int, ...], tuple[int, ...]]:
    """Return the hashes of the values in the nearest parts of an object, in no particular order,
    and those of the states of the random generators among them.
    """
    parts, seen, values, random_states = [value], set[int](), list[Any](), list[Any]()
    for part in islice(parts, _PARTS_MAX):
        cls: Any = type(part)
        if is_data(part, 0) or cls is count:
            values.append(part)
        elif id(part) in seen or cls.__module__.partition(".")[0] in _SERVICES:
            continue
        elif getattr(cls, "getstate", None) is Random.getstate:
            random_states.append(part.getstate())
        elif hasattr(cls, "random_raw"):  # within a generator of NumPy
            random_states.append(part.state)
        elif not issubclass(cls, type | ModuleType):
            seen.add(id(part))
            parts += _parts_of(part)
    return _hashes_of(values), _hashes_of(random_states)


def _parts_of(value: Any) -> list[Any]:
    if type(value) is FunctionType:  # without its globals
        return gc.get_referents(*value.__closure__ or ())
    if hasattr(type(value), "tobytes"):  # an array
        return [hash(value.tobytes())]
    if type(value).__module__ == "builtins" and hasattr(value, "__length_hint__"):
        return [length_hint(value)]
    return [*attributes_of(value).values(), *gc.get_referents(value)]


def _hashes_of(values: list[Any]) -> tuple[int, ...]:
    return tuple(sorted(hash(repr(each)) for each in values))
