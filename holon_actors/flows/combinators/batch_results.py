"""Splits what a batched function returns into one result for each caller.

The function returns a list, or an array with one row for each input. An *array* is a value with
`__array__` and at least one axis, such as one of numpy or a tensor of torch.
"""

from __future__ import annotations

from typing import Any

from holon_actors.flows.errors import FlowOutputError


def split_results(label: str, outputs: Any, count: int) -> list[Any]:
    """Return a batch's results. Raises `FlowOutputError` unless there is one for each input."""
    is_list = isinstance(outputs, list | tuple)
    if not is_list and not _is_array(outputs):
        kind = type(outputs).__name__
        raise FlowOutputError(label, f"a batch must return a list or an array, got {kind}")
    if len(outputs) != count:
        raise FlowOutputError(label, f"a batch of {count} inputs returned {len(outputs)} results")
    if is_list:
        return list(outputs)
    return [_copy_row(row) for row in outputs]


def _is_array(value: Any) -> bool:
    kind = type(value)
    # A table iterates over its columns, and a series may be in another order than the inputs.
    is_table_or_series = hasattr(kind, "columns") or hasattr(kind, "iloc")
    return hasattr(kind, "__array__") and getattr(value, "ndim", 0) > 0 and not is_table_or_series


def _copy_row(row: Any) -> Any:
    """Return a row with its own memory. A view would change when the model refills its buffer, and
    the pickle of a tensor's view has the rows of all callers.
    """
    if not hasattr(type(row), "__array__"):
        return row  # It is an element of an array of objects.
    if hasattr(row, "clone"):
        return row.clone()
    return row.copy() if hasattr(row, "copy") else row
