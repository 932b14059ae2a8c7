"""The core schemas of built-in type hints, such as `int` and `list[str] | None`.

pydantic's generator of schemas takes longer to import than a small program takes to run. These
hints need only its validator, `pydantic_core`. Each schema equals the one that pydantic makes.
"""

from types import NoneType
from typing import Any, Union, get_args, get_origin

_SCALARS = (bool, bytes, float, int, str)
# For each container, the keys under which its schema has those of its type arguments.
_PARTS = {list: ("items_schema",), dict: ("keys_schema", "values_schema")}


def find_builtin_schema(hint: Any) -> dict[str, Any] | None:
    """Return the core schema of a hint, or None if pydantic has to make it."""
    cls = get_origin(hint) or hint
    arguments = get_args(hint)
    if hint is Any:
        return {"type": "any"}
    if any(hint is scalar for scalar in _SCALARS):
        return {"type": hint.__name__}
    if cls is list or cls is dict:
        keys = _PARTS[cls]
        return _build_from_parts(cls.__name__, keys, arguments or (Any,) * len(keys))
    if cls is Union and NoneType in arguments:
        others = tuple(argument for argument in arguments if argument is not NoneType)
        return _build_from_parts("nullable", ("schema",), others)
    return None


def _build_from_parts(
    kind: str, keys: tuple[str, ...], hints: tuple[Any, ...]
) -> dict[str, Any] | None:
    parts = [find_builtin_schema(hint) for hint in hints]
    if len(parts) != len(keys) or None in parts:
        return None
    return {"type": kind, **dict(zip(keys, parts, strict=True))}
