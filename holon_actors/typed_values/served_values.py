"""Values as they leave for other programs: as their JSON Schema has them, and fit to be read again.

Unlike in `to_json`, fields of models go by their aliases, and bytes stay bytes.
"""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from typing import Any

from holon_actors.errors import ResultNotJson
from holon_actors.typed_values.json_values import bytes_text
from holon_actors.typed_values.to_json import plain

__all__ = ["model_values", "served_json", "served_plain", "with_bytes"]

_SCALARS = frozenset({str, int, bool, type(None)})
# Stands in front of bytes until the JSON is written. No text of a user can be taken for it.
_MARK = os.urandom(16).hex()
_ENCODER = json.JSONEncoder(
    ensure_ascii=False,
    allow_nan=False,
    default=lambda data: _MARK + bytes_text(data) if data else "",
)


def served_json(value: Any) -> str:
    """Return JSON text from which Holon reads the same bytes again, see `json_values`. Raises
    `ResultNotJson` that names the place.
    """
    if type(value) is int:  # the encoder takes long to begin
        return str(value)
    text = _ENCODER.encode(with_bytes(value))
    if _MARK not in text:
        return text
    first, *others = text.split(_MARK)
    return first + "".join(f"\\u{ord(each[0]):04x}{each[1:]}" for each in others)


def served_plain(value: Any) -> Any:
    """Return `with_bytes(value)` with base64 text for the bytes."""
    return plain(with_bytes(value))


def with_bytes(value: Any) -> Any:
    """Return JSON values and bytes. Raises `ResultNotJson` that names the place."""
    try:
        return _with_bytes(value)
    except RecursionError:
        raise ResultNotJson("$", "nested too deeply, or contains itself") from None
    except ResultNotJson:
        plain(value)  # it raises the same with the whole path
        raise


def _with_bytes(value: Any) -> Any:
    if type(value) in _SCALARS:
        return value
    if isinstance(value, list | tuple):
        return [_with_bytes(each) for each in value]
    if isinstance(value, Mapping):
        return {_key(key): _with_bytes(each) for key, each in value.items()}
    if isinstance(value, bytes | bytearray | memoryview):
        return bytes(value)
    if is_dataclass(value) and not isinstance(value, type):
        return {each.name: _with_bytes(getattr(value, each.name)) for each in fields(value)}
    if _is_model(value):
        return _with_bytes(_with_aliases(value, value.model_dump(mode="json")))
    return plain(value)


def _key(key: Any) -> Any:
    return key if type(key) is str else next(iter(plain({key: None})))


def model_values(model: Any) -> Any:
    """Return the Python values of a pydantic model, by the names in its schema."""
    return _with_aliases(model, model.model_dump(by_alias=False))


def _is_model(value: Any) -> bool:
    return hasattr(type(value), "__pydantic_root_model__")


def _with_aliases(value: Any, dumped: Any) -> Any:
    """Return what pydantic has dumped of a value, with the names by which its models are read."""
    if not isinstance(dumped, dict | list | tuple):
        return dumped
    if _is_model(value) and value.__pydantic_root_model__:
        return _with_aliases(value.root, dumped)
    if isinstance(dumped, dict) and (_is_model(value) or is_dataclass(value)):
        known = getattr(type(value), "__pydantic_fields__", {})
        return {
            _alias(name, known.get(name)): _with_aliases(getattr(value, str(name), None), each)
            for name, each in dumped.items()
        }
    if isinstance(dumped, dict):
        if isinstance(value, Mapping) and len(value) == len(dumped):
            parts = map(_with_aliases, value.values(), dumped.values())
            return dict(zip(dumped, parts, strict=True))
    elif isinstance(value, list | tuple | set | frozenset) and len(value) == len(dumped):
        return list(map(_with_aliases, value, dumped))
    return dumped


def _alias(name: str, field: Any) -> str:
    alias = getattr(field, "validation_alias", None)
    return next((each for each in getattr(alias, "choices", [alias]) if type(each) is str), name)
