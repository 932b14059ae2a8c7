"""The name by which replicas know a flow in a store that they share.

A flow with a name of its own goes by that. All pipes are called "pipe" and all lambdas "<lambda>",
so these get a digest of what they are made of. It is the same in each process with the same code.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from functools import partial
from types import CodeType, FunctionType, MethodType
from typing import Any

from holon_actors.flows.flow import Flow


def shared_name(flow: Flow[Any, Any]) -> str:
    """Return the name of a flow, without its version."""
    if _has_own_name(flow):
        return flow.meta.name
    text = _describe_value(flow.body, ()).encode("utf-8", "backslashreplace")
    return f"{flow.meta.name}#{hashlib.blake2b(text, digest_size=12).hexdigest()}"


def _has_own_name(flow: Flow[Any, Any]) -> bool:
    """Return False for a composition, a lambda or a callable object that was given no name."""
    function = getattr(flow.body, "function", None)
    return flow.meta.name not in (flow.body.kind, "<lambda>", type(function).__name__)


def _describe_value(value: Any, above: tuple[int, ...]) -> str:
    """Return a string without addresses. `above` has the ids of the enclosing values."""
    if id(value) in above:
        return "..."
    if isinstance(value, Flow) and _has_own_name(value):
        return f"{value.meta.name}@{value.meta.version}"
    parts = _parts_of(value)
    if parts is None:
        text = repr(value)
        if isinstance(value, str | bytes) or " at 0x" not in text:
            return text
        return str(getattr(value, "__qualname__", type(value).__qualname__))
    texts = [_describe_value(part, (*above, id(value))) for part in parts]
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
