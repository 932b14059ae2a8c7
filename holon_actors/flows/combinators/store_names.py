"""The name by which replicas know a flow in a store that they share.

A flow that was given a `name=` goes by that. A function goes by its own name in a rate limit, and
also by its module in a cache, where a namesake would get wrong results. All pipes are called "pipe"
and all lambdas "<lambda>", so these get a digest of what they are made of. It is the same in each
process with the same code.

That digest is a frozen guess. It stays because shared stores hold entries under these names.
"""

import hashlib
import sys
from collections.abc import Callable, Mapping
from dataclasses import fields, is_dataclass
from functools import partial
from pathlib import Path
from types import BuiltinMethodType, CodeType, FunctionType, MethodType, ModuleType, NoneType
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.flows.flow import Flow

# Describes a value without its parts, or returns None.
_Describe = Callable[[Any], str | None]


def rate_limit_name(flow: Flow[Any, Any]) -> str:
    """Return the name of a flow's rate limit, without the flow's version."""
    if _has_own_name(flow):
        return flow.meta.name
    return _with_digest(flow, _describe_value(flow.body, (), _describe_by_name))


def cache_name(flow: Flow[Any, Any]) -> str:
    """Return the name of a flow's cache, without the flow's version. Raises `ConfigError` if the
    flow's results may depend on an object that no name shows.
    """
    if flow._has_given_name:
        return flow.meta.name
    return _with_digest(flow, _describe_value(flow.body, (), _describe_by_origin))


def _with_digest(flow: Flow[Any, Any], description: str) -> str:
    text = description.encode("utf-8", "backslashreplace")
    return f"{flow.meta.name}#{hashlib.blake2b(text, digest_size=12).hexdigest()}"


def _has_own_name(flow: Flow[Any, Any]) -> bool:
    """Return False for a composition, a lambda or a callable object that was given no name."""
    function = getattr(flow.body, "function", None)
    return flow.meta.name not in (flow.body.kind, "<lambda>", type(function).__name__)


def _describe_by_name(value: Any) -> str | None:
    if isinstance(value, Flow) and _has_own_name(value):
        return f"{value.meta.name}@{value.meta.version}"
    return None


def _describe_by_origin(value: Any) -> str | None:
    """Describe a module, a named flow, a function or a class, and return None for other values."""
    if isinstance(value, ModuleType):
        return value.__name__
    if isinstance(value, Flow):
        return f"{value.meta.name}@{value.meta.version}" if value._has_given_name else None
    if not isinstance(value, MethodType | type) and hasattr(value, "__wrapped__"):
        # The wrapper that a decorator makes is a closure, but stands for its function.
        return _describe_value(value.__wrapped__, (), _describe_by_origin)
    if isinstance(value, MethodType | BuiltinMethodType):
        if not isinstance(value.__self__, type | ModuleType | NoneType):
            raise _name_needed(value.__qualname__, "a bound method")
    elif isinstance(value, FunctionType):
        return _describe_function(value)
    return f"{_module_of(value)}.{value.__qualname__}" if isinstance(value, type) else None


def _describe_function(function: FunctionType) -> str:
    name = f"{_module_of(function)}.{function.__qualname__}"
    if "<" not in function.__qualname__:
        return name
    captured = [_content(cell) for cell in function.__closure__ or ()]
    if not all(map(_is_importable, captured)):
        raise _name_needed(function.__qualname__, "a closure")
    # One `def` or `lambda` may have made many functions, and many lambdas share a name.
    parts = [function.__code__, function.__defaults__, function.__kwdefaults__, captured]
    return name + _describe_value(parts, (), _describe_by_origin)


def _is_importable(value: Any) -> bool:
    """Return whether a value is a module, or a class that its name identifies."""
    if isinstance(value, type):
        return "<" not in value.__qualname__
    return isinstance(value, ModuleType)


def _module_of(value: type | FunctionType) -> str:
    """Return the name of a value's module. A script goes by its file, as in an import."""
    if value.__module__ not in ("__main__", "__mp_main__"):
        return value.__module__
    return Path(getattr(sys.modules.get(value.__module__), "__file__", "")).stem


def _name_needed(name: str, kind: str) -> ConfigError:
    return ConfigError(
        f"memoize(store=...): {name} is {kind}, and the store could not tell it from another one"
        ' with other values: give it a name of its own, as in flow(function, name="eu_prices")'
    )


def _describe_value(value: Any, above: tuple[int, ...], describe_whole: _Describe) -> str:
    """Return a string without addresses. `above` has the ids of the enclosing values."""
    if id(value) in above:
        return "..."
    description = describe_whole(value)
    if description is not None:
        return description
    parts = _parts_of(value)
    if parts is None:
        text = repr(value)
        if isinstance(value, str | bytes) or " at 0x" not in text:
            return text
        return str(getattr(value, "__qualname__", type(value).__qualname__))
    texts = [_describe_value(part, (*above, id(value)), describe_whole) for part in parts]
    if isinstance(value, set | frozenset):
        texts.sort()
    return f"{type(value).__name__}({', '.join(texts)})"


def _parts_of(value: Any) -> list[Any] | None:
    """Return the parts by which a value is described, or None if its `repr` describes it."""
    match value:
        case Flow():
            return [value.meta.version, value.body]
        case partial():
            return [value.func, value.args, value.keywords]
        case MethodType():
            return [value.__self__, value.__func__]
        case FunctionType() if value.__name__ == "<lambda>":
            cells = [_content(cell) for cell in value.__closure__ or ()]
            return [value.__code__, value.__defaults__, value.__kwdefaults__, cells]
        case CodeType():
            return [value.co_code, value.co_consts, value.co_names]
        case Mapping():
            return list(value.items())
        case tuple() | list() | set() | frozenset():
            return list(value)
        case type() | FunctionType():
            return [value.__qualname__]
    if is_dataclass(value):
        return [getattr(value, field.name) for field in fields(value) if field.init]
    return [vars(value)] if callable(value) and hasattr(value, "__dict__") else None


def _content(cell: Any) -> Any:
    try:
        return cell.cell_contents
    except ValueError:  # The variable has not been assigned yet.
        return None
