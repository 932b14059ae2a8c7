"""Converts a flow's result to JSON values, or reports the place that has no JSON form.

The conversion follows pydantic: dataclasses and models become objects, tuples and sets arrays,
dates ISO 8601 text, and enums their values. Floats that JSON does not have (NaN, infinities) become
null, bytes base64, and exceptions their text.
"""

from __future__ import annotations

import json
import math
from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import fields, is_dataclass
from datetime import date, time, timedelta
from decimal import Decimal
from enum import Enum
from ipaddress import IPv4Address, IPv4Network, IPv6Address, IPv6Network
from pathlib import PurePath
from typing import Any
from uuid import UUID

from holon_actors.errors import ResultNotJson
from holon_actors.typed_values.arrays import labelled
from holon_actors.typed_values.files import FileResponse
from holon_actors.typed_values.json_values import bytes_text

__all__ = ["ResultNotJson", "dump_json", "in_order", "plain"]


_ENCODER = json.JSONEncoder(ensure_ascii=False, allow_nan=False)  # `dumps` makes one each time


def dump_json(value: Any) -> str:
    """Return `value` as JSON text on one line. Raises ResultNotJson that names the place."""
    return _ENCODER.encode(plain(value))


def plain(value: Any) -> Any:
    """Convert `value` to dicts, lists, strings, numbers, booleans and None.

    Raises ResultNotJson that names the place.
    """
    try:
        return _plain(value, "$")
    except RecursionError:
        raise ResultNotJson("$", "nested too deeply, or contains itself") from None


def _plain(value: Any, path: str) -> Any:
    kind = type(value)
    if value is None or kind is str or kind is int or kind is bool:
        return value
    if kind is float:
        return value if math.isfinite(value) else None
    if kind is dict:
        return _object(value, path)
    if kind is list or kind is tuple:
        return _array(value, path)
    return _rich(value, path)


def _object(value: Mapping[Any, Any], path: str) -> dict[str, Any]:
    return {_key(key, path): _plain(item, f"{path}.{key}") for key, item in value.items()}


def _array(value: Iterable[Any], path: str) -> list[Any]:
    return [_plain(item, f"{path}[{index}]") for index, item in enumerate(value)]


def _key(key: Any, path: str) -> str:
    if isinstance(key, str) and not isinstance(key, Enum):
        return str(key)
    form = _plain(key, f"{path} key")
    if isinstance(form, str):
        return form
    if form is None or isinstance(form, (bool, int, float)):
        return json.dumps(form)
    raise ResultNotJson(path, f"a key of type {type(key).__name__} cannot be a JSON key")


def _rich(value: Any, path: str) -> Any:
    """Convert types that JSON does not have. Specific types come first: an enum may also be an
    int.
    """
    if isinstance(value, Enum):
        return _plain(value.value, path)
    if is_dataclass(value) and not isinstance(value, type):
        return _object({f.name: getattr(value, f.name) for f in fields(value)}, path)
    if isinstance(value, Mapping):
        return _object(value, path)
    if isinstance(value, (str, bool, int, float)):
        return _base(value, path)
    if isinstance(value, (set, frozenset)):
        return _array(in_order(value), path)
    if isinstance(value, (list, tuple, deque)):
        return _array(value, path)
    return _foreign(value, path)


def _base(value: str | float, path: str) -> Any:
    """Convert an instance of a subclass by its built-in base class: numpy's float64 is a float."""
    base = next(kind for kind in (str, int, float) if isinstance(value, kind))
    return _plain(base(value), path)


def in_order(items: Iterable[Any]) -> list[Any]:
    """Return the items of a set in the order in which they are written."""
    return sorted(items, key=_set_order)


def _set_order(item: Any) -> tuple[str, Any]:
    """Return a sort key, so that equal sets give equal output: numbers by size, other values by
    text.
    """
    if isinstance(item, (int, float)):
        return ("", item)
    return (type(item).__name__, repr(item))


def _foreign(value: Any, path: str) -> Any:
    match value:
        case date() | time():
            return value.isoformat()
        case timedelta():
            return value.total_seconds()
        case Decimal() | UUID() | PurePath():
            return str(value)
        case IPv4Address() | IPv6Address() | IPv4Network() | IPv6Network():
            return str(value)
        case bytes() | bytearray() | memoryview():
            return bytes_text(value)
        case BaseException():
            return f"{type(value).__name__}: {value}"
        case FileResponse():
            return bytes_text(value.read())
    return _by_method(value, path)


def _by_method(value: Any, path: str) -> Any:
    """Convert models, URLs of pydantic, tables and arrays, which have methods for this."""
    if not isinstance(value, type):
        if (table := labelled(value, path)) is not None:
            return _plain(table, path)
        if callable(getattr(value, "model_dump", None)):
            return _plain(value.model_dump(mode="json"), path)
        if callable(getattr(value, "unicode_string", None)):
            return str(value)
        if callable(getattr(value, "tolist", None)):
            return _plain(value.tolist(), path)
    raise ResultNotJson(path, f"{type(value).__name__} cannot be serialized as JSON")
