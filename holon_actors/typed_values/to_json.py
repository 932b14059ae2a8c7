"""Converts a flow's result to JSON values, or reports the place that has no JSON form.

The conversion follows pydantic: dataclasses and models become objects, tuples and sets arrays,
dates ISO 8601 text, and enums their values. Floats that JSON does not have (NaN, infinities) become
null, bytes base64, and exceptions their text.
"""

import json
from collections import deque
from collections.abc import Generator, Iterable, Iterator, Mapping
from dataclasses import is_dataclass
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
from holon_actors.typed_values.json_walker import NoJsonForm, json_walker
from holon_actors.typed_values.responses import Response
from holon_actors.util.values.hidden_fields import shown_fields
from holon_actors.util.values.lazy_items import dump_model, is_lazy, with_lists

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
        return _walk(value)
    except RecursionError:
        raise ResultNotJson("$", "nested too deeply, or contains itself") from None
    except NoJsonForm as error:
        raise ResultNotJson(f"${error.path}", error.reason) from None


def _key(key: Any) -> str:
    if isinstance(key, str) and not isinstance(key, Enum):
        return str(key)
    try:
        form = _walk(key)
    except NoJsonForm as error:
        raise NoJsonForm(error.reason, f" key{error.path}") from None
    if isinstance(form, str):
        return form
    if form is None or isinstance(form, (bool, int, float)):
        return json.dumps(form)
    raise NoJsonForm(f"a key of type {type(key).__name__} cannot be a JSON key")


def _rich(value: Any) -> Any:
    """Convert a type that JSON lacks. An enum comes first, because it may also be an int."""
    if isinstance(value, Enum):
        return _instead(value.value)
    if is_dataclass(value) and not isinstance(value, type):
        return shown_fields(value)
    if isinstance(value, Mapping):
        return dict(value.items())
    if isinstance(value, (str, bool, int, float)):
        return _base(value)
    if isinstance(value, (set, frozenset)):
        return in_order(value)
    if isinstance(value, (list, tuple, deque)):
        return list(value)
    return _foreign(value)


_walk = json_walker(convert_other=_rich, convert_key=_key)


def _instead(value: Any) -> Any:
    """Convert a value that takes the place of another, such as the value of an enum member. A dict
    or a list is returned as it is, because the walker converts its items next.
    """
    return value if type(value) in (dict, list) else _walk(value)


def _base(value: str | float) -> Any:
    """Convert an instance of a subclass by its built-in base class: numpy's float64 is a float."""
    base = next(kind for kind in (str, int, float) if isinstance(value, kind))
    return _walk(base(value))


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


def _foreign(value: Any) -> Any:
    """Convert a value that is neither a container nor a subclass of a JSON type."""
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
        case Response():
            return _instead(value.value)
    return _by_method(value)


def _by_method(value: Any) -> Any:
    """Convert models, URLs of pydantic, tables and arrays, which have methods for this."""
    if not isinstance(value, type):
        table = _table(value)
        if table is not None:
            return _instead(table)
        if callable(getattr(value, "model_dump", None)):
            return _instead(dump_model(value, mode="json"))
        if is_lazy(type(value)):
            items = with_lists(value).value
            if items is not value:
                return items
        if callable(getattr(value, "unicode_string", None)):
            return str(value)
        if callable(getattr(value, "tolist", None)):
            return _instead(value.tolist())
    reason = f"{type(value).__name__} cannot be serialized as JSON"
    if isinstance(value, Iterator) and not isinstance(value, Generator):
        reason += ": stream it from the flow with `yield from`, or convert it with list()"
    raise NoJsonForm(reason)


def _table(value: Any) -> Any:
    try:
        return labelled(value)
    except ResultNotJson as error:
        raise NoJsonForm(error.reason) from None
