"""Changes the parts of pydantic's core schemas, without changing the schemas that classes own."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

__all__ = ["NO_SCHEMAS", "with_parts"]

# Parts of a core schema that hold values and settings, not schemas.
NO_SCHEMAS = frozenset({"cls", "config", "default", "expected", "metadata", "serialization"})

Change = Callable[[dict[str, Any]], Any]


def with_parts(schema: dict[str, Any], change: Change) -> Any:
    """Return `schema` with `change` applied to the schemas directly inside it: a copy if any of
    them has changed, else `schema` itself.
    """
    parts = {
        key: part if key in NO_SCHEMAS else _part(part, change) for key, part in schema.items()
    }
    return _changed(schema, parts)


def _part(part: Any, change: Change) -> Any:
    if isinstance(part, dict):
        if type(part.get("type")) is str:
            return change(part)
        # Schemas by the names of fields; one may be called "type".
        return _changed(part, {key: _part(each, change) for key, each in part.items()})
    if isinstance(part, list | tuple):
        items = [_part(each, change) for each in part]
        unchanged = all(item is each for item, each in zip(items, part, strict=True))
        return part if unchanged else type(part)(items)
    return part


def _changed(old: dict[Any, Any], new: dict[Any, Any]) -> dict[Any, Any]:
    return old if all(new[key] is part for key, part in old.items()) else new
