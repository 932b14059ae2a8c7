"""Arrays and data frames as JSON values, and back. No module is imported that is not loaded."""

from __future__ import annotations

import sys
from collections.abc import Callable
from functools import partial
from typing import Any, get_args, get_origin

from holon_actors.errors import ResultNotJson
from holon_actors.typed_values.core_schemas import with_parts

__all__ = ["labelled", "reader_of", "with_arrays"]


def with_arrays(schema: Any, hint: Any) -> Any:
    """Return a pydantic core schema that also reads an array from a list, and a data frame from
    rows or columns. It is `schema` itself if there is none in it.
    """
    read = reader_of(schema["cls"], hint) if schema["type"] == "is-instance" else None
    if read is None:
        return with_parts(schema, partial(with_arrays, hint=hint))
    function = {"type": "no-info", "function": read}
    return {"type": "function-before", "function": function, "schema": schema}


def reader_of(cls: Any, hint: Any = None) -> Callable[[Any], Any] | None:
    """Return what makes an instance of `cls` from JSON values, or None for other classes."""
    package = getattr(cls, "__module__", "").partition(".")[0]
    if package == "numpy" and cls.__name__ == "ndarray":
        return partial(_array, _dtype_in(hint))
    if package in ("pandas", "polars") and cls.__name__ in ("DataFrame", "Series"):
        return partial(_frame, cls)
    return None


def _dtype_in(hint: Any) -> Any:
    """Return the type of the elements in a hint such as `NDArray[np.float32]`, or None."""
    numpy = sys.modules["numpy"]
    arguments = get_args(hint)
    if get_origin(hint) is numpy.dtype or getattr(hint, "__name__", "") == "NDArray":
        is_concrete = arguments and arguments[0] in numpy.sctypeDict.values()
        if is_concrete:
            return arguments[0]
    return next((found for each in arguments if (found := _dtype_in(each)) is not None), None)


def _array(dtype: Any, value: Any) -> Any:
    if not isinstance(value, list | tuple):
        return value
    numpy = sys.modules["numpy"]
    try:
        array = numpy.array(value, dtype=None if _is_numeric(dtype) else dtype)
    except ValueError:
        raise ValueError("the rows of an array must have the same length") from None
    if array.dtype.kind not in "biuf" and (dtype is None or _is_numeric(dtype)):
        raise ValueError("the elements of an array must be numbers")
    if dtype is None:
        return array
    with numpy.errstate(all="ignore"):
        converted = array.astype(dtype)
    is_float = converted.dtype.kind in "fc"
    kept = numpy.isfinite(converted) == numpy.isfinite(array) if is_float else converted == array
    if not kept.all():
        raise ValueError(f"an element does not fit into {converted.dtype}")
    return converted


def _is_numeric(dtype: Any) -> bool:
    return dtype is not None and sys.modules["numpy"].dtype(dtype).kind in "biufc"


def _frame(cls: type, value: Any) -> Any:
    if not isinstance(value, list | dict):
        return value
    try:
        return cls(value)
    except Exception as error:  # noqa: BLE001  # each library has errors of its own
        raise ValueError(f"not a {cls.__name__}: {error}") from None


def labelled(value: Any, path: str) -> Any:
    """Return a table as a list of rows and a series as a dict, so that no label is lost. Returns
    None for any other value, and raises `ResultNotJson` if labels cannot be keys.
    """
    package = type(value).__module__.partition(".")[0]
    if package == "polars" and hasattr(value, "to_list"):
        return value.to_list()
    if package == "polars" and hasattr(value, "to_dicts"):
        return value.to_dicts()
    if package == "pyarrow" and hasattr(value, "to_pylist"):
        return value.to_pylist()
    pandas = sys.modules.get("pandas")
    if pandas is None or not isinstance(value, pandas.DataFrame | pandas.Series):
        return None
    index = value.index
    is_counted = index.name is None and index.equals(pandas.RangeIndex(len(index)))
    if value.ndim == 2 and not is_counted:
        try:
            value = value.reset_index()
        except ValueError:
            reason = (
                "a DataFrame's index has the name of a column: return df.reset_index(drop=True)"
            )
            raise ResultNotJson(path, reason) from None
    keys = value.axes[-1]
    if not keys.is_unique or keys.nlevels > 1:
        reason = (
            f"the labels of a {type(value).__name__} are repeated or have several levels:"
            " return reset_index() of it, with distinct strings as its columns"
        )
        raise ResultNotJson(path, reason)
    value = value.astype(object).where(value.notna(), None)
    if value.ndim == 2:
        return value.to_dict("records")
    return value.tolist() if is_counted else value.to_dict()
