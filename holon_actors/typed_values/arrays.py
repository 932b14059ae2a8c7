"""Arrays and data frames as JSON values, and back. No module is imported that is not loaded."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from functools import partial
from itertools import cycle
from typing import Any, get_args, get_origin

from holon_actors.errors import ResultNotJson
from holon_actors.util.values.core_schemas import schemas_in, with_parts


def with_arrays(schema: Any, hint: Any) -> Any:
    """Return a pydantic core schema that also reads an array from a list, and a data frame from
    rows or columns. It is `schema` itself if there is none in it.
    """
    dtypes = _dtypes_in(hint) if "numpy" in sys.modules else []
    # The arrays are in the order of the hint. Some containers have their items more than once.
    is_matched = len(set(dtypes)) <= 1 or len(dtypes) == _count_of_arrays(schema)
    return _with_readers(schema, cycle(dtypes if is_matched else ()))


def _with_readers(schema: Any, dtypes: Iterator[Any]) -> Any:
    cls = schema["cls"] if schema["type"] == "is-instance" else None
    read = reader_of(cls, next(dtypes, None) if _is_array(cls) else None)
    if read is None:
        return with_parts(schema, partial(_with_readers, dtypes=dtypes))
    function = {"type": "no-info", "function": read}
    return {"type": "function-before", "function": function, "schema": schema}


def reader_of(cls: Any, dtype: Any = None) -> Callable[[Any], Any] | None:
    """Return what makes an instance of `cls` from JSON values, or None for other classes."""
    if _is_array(cls):
        return partial(_array, dtype)
    package = getattr(cls, "__module__", "").partition(".")[0]
    if package in ("pandas", "polars") and cls.__name__ in ("DataFrame", "Series"):
        return partial(_frame, cls)
    return None


def _is_array(cls: Any) -> bool:
    return cls is not None and cls is getattr(sys.modules.get("numpy"), "ndarray", None)


def _count_of_arrays(schema: Any) -> int:
    return sum(_is_array(each.get("cls")) for each in schemas_in(schema))


def _dtypes_in(hint: Any) -> list[Any]:
    """Return the type of the elements, or None, for each hint such as `NDArray[np.float32]`."""
    arguments = get_args(hint)
    if not _is_array(get_origin(hint) or hint) and getattr(hint, "__name__", "") != "NDArray":
        return [found for each in arguments for found in _dtypes_in(each)]
    last = arguments[-1] if arguments else None
    dtype = next(iter(get_args(last)), last)  # it may be in `np.dtype[...]`
    return [dtype if dtype in sys.modules["numpy"].sctypeDict.values() else None]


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
