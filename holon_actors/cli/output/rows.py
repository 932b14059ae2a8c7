"""Converts values to the rows of a table. A table is a list of rows, and a row is an object."""

from collections.abc import Mapping
from typing import Any, TypeAlias

Row: TypeAlias = Mapping[str, Any]


def is_table(value: Any) -> bool:
    """Return whether `value`, in JSON form, is a list of objects, which reads best as a table."""
    return isinstance(value, list) and bool(value) and all(isinstance(row, dict) for row in value)


def rows_of(value: Any) -> list[Row]:
    """Return the rows for any `value` in JSON form."""
    if isinstance(value, list):
        return [row if isinstance(row, dict) else {"value": row} for row in value]
    if isinstance(value, dict):
        return [{"key": key, "value": item} for key, item in value.items()]
    return [{"value": value}]
