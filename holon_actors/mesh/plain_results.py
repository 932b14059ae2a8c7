"""Converts results for callers that have none of the flow's classes, such as the command line.

A message with an unknown class cannot be decoded. So for such a caller the node replaces
dataclasses, models and enums in a result by plain dicts and values before it sends the result.
"""

from collections import deque
from collections.abc import Mapping
from dataclasses import is_dataclass
from datetime import date, datetime, timedelta
from decimal import Decimal
from enum import Enum
from typing import Any
from uuid import UUID

from holon_actors.flows.results import Err, Ok
from holon_actors.typed_values.json_walker import json_walker
from holon_actors.typed_values.responses import Response, with_value
from holon_actors.util.values.hidden_fields import shown_fields
from holon_actors.util.values.lazy_items import dump_model

# Frequent classes that every caller has. They skip the slower checks.
_STANDARD = frozenset({date, datetime, timedelta, Decimal, UUID})


def without_classes(value: Any) -> Any:
    """Return a value with dicts for dataclasses and models, and their values for enums.

    `Ok`, `Err` and `Response` stay, as every caller has them. Any other value stays too: if it
    cannot be serialized, sending it raises an error that names it.
    """
    return _walk(value)


def _convert_other(value: Any) -> Any:
    kind = type(value)
    if kind in _STANDARD or kind is Err or isinstance(value, type):
        return value
    if kind is Ok:
        return Ok(_walk(value.value))
    if kind is Response:
        return with_value(value, _walk(value.value))
    if isinstance(value, Enum):
        return _walk(value.value)
    if isinstance(value, Mapping):
        return dict(value.items())
    if isinstance(value, (list, tuple, deque)):
        return list(value)
    if is_dataclass(value):
        return shown_fields(value)
    if callable(getattr(value, "model_dump", None)):
        return _walk(dump_model(value))
    if isinstance(value, (set, frozenset)):
        items = [_walk(item) for item in value]
        return items if any(isinstance(item, (dict, list)) for item in items) else set(items)
    return value


_walk = json_walker(
    convert_other=_convert_other, convert_key=without_classes, keep_nan=True, keep_bytes=True
)
