"""Results for callers that have none of the flow's classes, such as the command line."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from dataclasses import fields, is_dataclass
from enum import Enum
from typing import Any

from holon_actors.flows.results import Err, Ok

__all__ = ["without_classes"]


def without_classes(value: Any) -> Any:
    """Return a value with dicts for dataclasses and models, and their values for enums.

    `Ok` and `Err` stay, as every caller has them. Any other value stays too: if it cannot be
    serialized, sending it raises an error that names it.
    """
    if value is None or isinstance(value, type):
        return value
    if type(value) is Ok:
        return Ok(without_classes(value.value))
    if type(value) is Err:
        return value
    if isinstance(value, Enum):
        return without_classes(value.value)
    if isinstance(value, Mapping):
        return {without_classes(key): without_classes(item) for key, item in value.items()}
    if isinstance(value, (list, tuple, deque)):
        return [without_classes(item) for item in value]
    if is_dataclass(value):
        return {f.name: without_classes(getattr(value, f.name)) for f in fields(value)}
    if callable(getattr(value, "model_dump", None)):
        return without_classes(value.model_dump())
    if isinstance(value, (set, frozenset)):
        items = [without_classes(item) for item in value]
        return items if any(isinstance(item, (dict, list)) for item in items) else set(items)
    return value
