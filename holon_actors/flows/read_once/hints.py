"""Decides whether type hints rule out iterators and files, so that the search can skip a value.

A hint is *plain* if it allows only simple values, and containers and structs of them. `Any`, a bare
`list` and a hint that cannot be resolved are not plain.

Before a combinator gives one value to several readers, such as attempts, `search` looks through the
value for iterators and files. A *struct* is a class with declared fields, such as a dataclass.
"""

from collections import OrderedDict, abc, defaultdict, deque
from contextlib import suppress
from dataclasses import is_dataclass
from enum import Enum
from functools import lru_cache
from typing import Annotated, Any, Literal, NotRequired, Required, Union, get_args, get_origin

from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.flow import Flow
from holon_actors.flows.signatures.shape import entry_of
from holon_actors.typed_values.hints import resolved_hints

SCALARS = frozenset({int, str, bool, float, bytes, type(None)})
# Modules are named instead of classes, so that Holon does not have to import them.
_MODULES_OF_VALUES = ("datetime", "decimal", "fractions", "ipaddress", "pathlib", "uuid")
_CONCRETE = (list, tuple, set, frozenset, dict, deque, defaultdict, OrderedDict)
_ABSTRACT = (abc.Sequence, abc.MutableSequence, abc.Mapping, abc.MutableMapping, abc.Set)
# A hint with one of these origins is plain if its arguments are, as in `list[int]`.
_AS_PLAIN_AS_ARGUMENTS = (*_CONCRETE, *_ABSTRACT, Union, Required, NotRequired)


@lru_cache(1024)
def is_simple(cls: type) -> bool:
    """Return whether a class is that of a simple value, such as a number, a string or a date."""
    if cls in SCALARS or issubclass(cls, int | float | complex | str | bytes | Enum):
        return True
    return str(cls.__module__).partition(".")[0] in _MODULES_OF_VALUES


def takes_plain_data(flow: Flow[Any, Any]) -> bool:
    """Return whether all parameters that receive the input of a flow have plain hints."""
    is_plain: bool | None = flow.__dict__.get("_takes_plain_data")
    if is_plain is None:
        is_plain = flow.__dict__["_takes_plain_data"] = _has_plain_parameters(flow)
    return is_plain


def _has_plain_parameters(flow: Flow[Any, Any]) -> bool:
    body = entry_of(flow).body
    if body.kind in ("map", "filter", "parallel"):
        return all(takes_plain_data(part.flow) for part in body.parts)
    if not isinstance(body, FunctionBody):
        return False
    # A direct call works even if its hints are invalid.
    with suppress(Exception):
        hints = body.contract.hints
        names = body.contract.signature.parameters
        parameter_hints = [hints.get(name, Any) for name in names]
        return _are_plain(parameter_hints, set())
    return False


@lru_cache(1024)
def plain_fields(cls: type) -> frozenset[str]:
    """Return the names of the fields of a dataclass or model that have plain hints."""
    return frozenset(name for name, hint in _field_hints(cls).items() if _is_plain(hint, set()))


def allows_extra_fields(cls: type) -> bool:
    """Return whether a class is a model of pydantic that keeps undeclared fields."""
    config = getattr(cls, "model_config", None)
    return isinstance(config, dict) and config.get("extra") == "allow"


def _field_hints(cls: Any) -> dict[str, Any]:
    if hasattr(cls, "__pydantic_fields__"):
        return {name: field.annotation for name, field in cls.__pydantic_fields__.items()}
    try:
        hints = resolved_hints(cls)
    except Exception:  # noqa: BLE001  # an annotation is any expression
        hints = {}
    names = getattr(cls, "__dataclass_fields__", hints)
    return {name: hints.get(name, Any) for name in names}


def _are_plain(hints: abc.Sequence[Any], visited: set[type]) -> bool:
    return bool(hints) and all(_is_plain(hint, visited) for hint in hints)


def _is_plain(hint: Any, visited: set[type]) -> bool:
    origin = get_origin(hint)
    if hint is None or hint is ... or origin is Literal:
        return True
    if origin is Annotated:
        return _is_plain(get_args(hint)[0], visited)
    if origin in _AS_PLAIN_AS_ARGUMENTS:
        return _are_plain(get_args(hint), visited)
    if hasattr(hint, "__supertype__"):
        return _is_plain(hint.__supertype__, visited)
    return isinstance(hint, type) and (is_simple(hint) or _is_plain_struct(hint, visited))


def _is_plain_struct(cls: Any, visited: set[type]) -> bool:
    """Return whether a class has only plain fields. `visited` ends the recursion of a recursive
    type.
    """
    if cls in visited:
        return True
    visited.add(cls)
    if hasattr(cls, "__pydantic_fields__"):
        has_only_fields = not allows_extra_fields(cls)
    else:
        # The attributes are those of a `NamedTuple` and of a `TypedDict`.
        has_only_fields = is_dataclass(cls) or hasattr(cls, "_fields") or hasattr(cls, "__total__")
    if not has_only_fields or hasattr(cls, "__next__"):
        return False
    hints = _field_hints(cls)
    # A value may be an instance of a subclass, which can have further fields.
    allowed = [*hints.values(), *type.__subclasses__(cls)]
    return bool(hints) and _are_plain(allowed, visited)
