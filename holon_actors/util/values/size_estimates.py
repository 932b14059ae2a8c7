"""Estimates quickly how much memory a value takes, for the limits of buffers."""

import sys
from collections.abc import Iterable
from typing import Any


def estimate_bytes(item: Any) -> int:
    """Return the size of an item, with that of the values directly within it."""
    return sum(map(_measure_value, (item, *_list_parts(item))))


def _list_parts(item: Any) -> Iterable[Any]:
    if isinstance(item, list | tuple):
        return item
    if isinstance(item, dict):
        return item.values()
    if hasattr(type(item), "__pydantic_fields__"):
        return getattr(item, "__dict__", {}).values()
    return [getattr(item, name, None) for name in getattr(type(item), "__dataclass_fields__", ())]


def _measure_value(value: Any) -> int:
    # An array or a tensor may not own its memory, which `getsizeof` then leaves out.
    try:
        size = value.nbytes if hasattr(type(value), "nbytes") else None
    except Exception:  # noqa: BLE001  # A sparse tensor of PyTorch raises here.
        size = None
    return size if type(size) is int else sys.getsizeof(value, 0)
