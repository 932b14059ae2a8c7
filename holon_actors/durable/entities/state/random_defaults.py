"""Finds out whether the code that builds a default draws random values.

Samples cannot show that, because a choice among few values often gives the same one twice.

This looks only at the types of what it finds, as `isinstance` would evaluate a lazy object.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import suppress
from functools import partial
from types import BuiltinMethodType, FunctionType, MethodType, ModuleType
from typing import Any

from holon_transports.codec.classes.factories import find_factories, has_fields
from holon_transports.codec.classes.models import is_model

from holon_actors.util.code_names import globals_named, names_in

_RANDOM_MODULES = frozenset({"random", "secrets"})  # The first also stands for `numpy.random`.


def draws_random_values(*makers: Any) -> bool:
    """Return whether some functions or classes, or those that they name, use a random module."""
    pending = list(makers)
    visited = {}  # It keeps the objects alive, so that no other gets one of their ids.
    while pending:
        maker = pending.pop()
        if id(maker) in visited:
            continue
        visited[id(maker)] = maker
        if _is_random(maker):
            return True
        pending += _list_used(maker)
    return False


def list_hooks(cls: Any) -> list[Any]:
    """Return the methods that may set the fields of a new dataclass or pydantic model."""
    if not is_model(cls):
        return [getattr(cls, "__post_init__", None)]
    decorators = cls.__pydantic_decorators__
    validators = [*decorators.model_validators.values(), *decorators.field_validators.values()]
    return [cls.__init__, cls.model_post_init, *(validator.func for validator in validators)]


def _is_random(maker: Any) -> bool:
    if type(maker) in (MethodType, BuiltinMethodType):
        maker = maker.__self__
    if type(maker) is FunctionType:
        names = [*str(maker.__module__).split("."), *names_in(maker.__code__)]
    elif type(maker) is ModuleType:
        names = maker.__name__.split(".")
    else:  # It may be a generator of random numbers.
        names = str(type(maker).__module__).split(".")
    return not _RANDOM_MODULES.isdisjoint(names)


def _list_used(maker: Any) -> Iterator[Any]:
    """Yield what may run when `maker` is called."""
    if type(maker) is partial:
        yield maker.func
    elif type(maker) in (MethodType, classmethod, staticmethod):
        yield maker.__func__
    elif type(maker) is FunctionType:
        yield from _list_named(maker)
    elif issubclass(type(maker), type) and has_fields(maker):
        yield from (factory for _, factory in find_factories(maker))
        yield from list_hooks(maker)


def _list_named(function: FunctionType) -> Iterator[Any]:
    """Yield the values that a function names, also as attributes of those, or of its own class."""
    names = list(names_in(function.__code__))
    values = globals_named(names, function.__globals__)
    for cell in function.__closure__ or ():
        with suppress(ValueError):  # The variable has no value yet.
            values.append(cell.cell_contents)
    yield from values
    own_class = function.__globals__.get(function.__qualname__.partition(".")[0])
    for owner in (own_class, *values):
        for namespace in _list_namespaces(owner):
            yield from globals_named(names, namespace)


def _list_namespaces(owner: Any) -> list[Mapping[str, Any]]:
    if type(owner) is ModuleType:
        return [vars(owner)]
    cls = owner if issubclass(type(owner), type) else type(owner)
    return [vars(base) for base in cls.__mro__]
