"""Splits what a batched function returns into one result for each caller.

The function returns a list, or an array with one row for each input. An *array* is a value with
`__array__` and at least one axis, such as one of numpy or a tensor of torch.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from holon_actors.flows.errors import FlowOutputError

if TYPE_CHECKING:
    from holon_actors.flows.flow import Flow
    from holon_actors.flows.stages import Limit

# These combinators may return the result of any of their parts.
_CHOOSING = ("fallback", "on_error", "race", "when")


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
    return [_copy_array(row) for row in outputs]


def limits_of_results(flow: Flow[Any, Any]) -> frozenset[Limit]:
    """Return the limits of the stages whose result may be that of the whole flow."""
    body = flow.body
    if body.kind in _CHOOSING:
        parts = body.parts
    elif body.outcome is not None:
        parts = (body.parts[body.outcome],)
    else:
        parts = ()
    limit = flow.settings.limit
    own = frozenset(() if limit is None else (limit,))
    return own.union(*(limits_of_results(part.flow) for part in parts))


def copy_if_array(outputs: Any) -> Any:
    """Return a copy of an array, and any other result itself."""
    return _copy_array(outputs) if _is_array(outputs) else outputs


def _is_array(value: Any) -> bool:
    kind = type(value)
    # A table iterates over its columns, and a series may be in another order than the inputs.
    is_table_or_series = hasattr(kind, "columns") or hasattr(kind, "iloc")
    return hasattr(kind, "__array__") and getattr(value, "ndim", 0) > 0 and not is_table_or_series


def _copy_array(array: Any) -> Any:
    """Return an array or a row with its own memory. A view would change when the model refills its
    buffer, and the pickle of a tensor's view has the rows of all callers.
    """
    if not hasattr(type(array), "__array__"):
        return array  # It is an element of an array of objects.
    if hasattr(array, "clone"):
        return array.clone()
    return array.copy() if hasattr(array, "copy") else array
