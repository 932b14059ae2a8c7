"""Converts the columns of pandas to one Arrow IPC stream and back.

pyarrow's `Table.from_pandas` is not used: it rejects duplicate names, turns other names into
strings, and changes object columns. Here each column has a *layout*, simple values that describe
how to make its dtype again. No name from a peer is passed to pandas' own lookup of dtypes.
"""

from collections.abc import Callable, Iterable, Iterator
from typing import Any

import numpy as np
import pandas as pd
import pyarrow as pa

from holon_transports.codec._adapters import pandas_objects
from holon_transports.codec._adapters.numpy import object_array
from holon_transports.codec._adapters.pandas_times import lift_zone, lower_zone
from holon_transports.codec._adapters.pyarrow import batch_of, stream_of
from holon_transports.codec._packing.arrays import simple_dtype
from holon_transports.errors import CodecError

Converted = tuple[list[Any], Any]  # layout, and Arrow array

# The classes of pandas for numbers with missing values, by the kind of their numpy dtype.
_MASKED = {"b": pd.arrays.BooleanArray, "f": pd.arrays.FloatingArray}
_MASKED |= dict.fromkeys("iu", pd.arrays.IntegerArray)


def write_columns(columns: Iterable[tuple[str, Any]]) -> list[Any]:
    """Return the layouts and the stream of columns of one length. Each column is a pair: its
    description for error messages, and a Series or an Index. Raises `CodecError`.
    """
    layouts = []
    arrays = []
    names = []
    for description, column in columns:
        layout, array = converted(description, column)
        layouts.append(layout)
        arrays.append(array)
        # The names of the stream appear only in the errors of `check_stream`.
        names.append(description.removeprefix("column ").strip("'"))
    if not arrays:
        return [layouts, b""]
    return [layouts, stream_of(pa.record_batch(arrays, names=names))]


def converted(description: str, column: Any) -> Converted:
    """Return the layout and the Arrow array of a column. Raises `CodecError`."""
    try:
        return _to_arrow(column)
    except (CodecError, pa.ArrowException, UnicodeError) as error:
        advice = "convert it, for example with astype()"
        raise CodecError(f"{description} cannot be serialized: {error!s:.300}; {advice}") from error


def _to_arrow(column: Any) -> Converted:
    dtype = column.dtype
    if isinstance(dtype, np.dtype):
        return _numpy_to_arrow(column.to_numpy())
    values = column.array
    if type(values) in _MASKED.values():
        data = values.to_numpy(dtype.numpy_dtype, na_value=dtype.numpy_dtype.type(0))
        return ["masked"], pa.array(data, mask=values.isna())
    write = _WRITERS.get(type(dtype))
    if write is None:
        raise CodecError(f"Arrow cannot hold its dtype, {dtype}")
    return write(values)


def _numpy_to_arrow(values: Any) -> Converted:
    if values.dtype.kind == "O":
        layout, array = pandas_objects.to_arrow(values.tolist())
        return ["object", layout], array
    if values.dtype.kind in "mM":
        return ["time", values.dtype.str], pa.array(values.view("i8"))
    is_number = values.dtype.kind in "biuf" and values.dtype.itemsize <= 8
    if not (is_number and values.dtype.isnative):
        raise CodecError(f"Arrow cannot hold its dtype, {values.dtype}")
    return ["number"], pa.array(values)


def _whole(values: Any) -> Any:
    """Return the Arrow data of an array of pandas in one piece."""
    array = values.__arrow_array__()
    if not isinstance(array, pa.ChunkedArray):
        return array
    return array.chunk(0) if array.num_chunks == 1 else array.combine_chunks()


def _strings_to_arrow(values: Any) -> Converted:
    dtype = values.dtype
    layout = ["string", dtype.storage, dtype.na_value is pd.NA]
    if dtype.storage == "python":
        return layout, pa.array(values.to_numpy(object, na_value=None), pa.large_string())
    return layout, _whole(values)


def _zoned_to_arrow(values: Any) -> Converted:
    return ["zoned", values.unit, lower_zone(values.tz)], pa.array(values.asi8)


def _intervals_to_arrow(values: Any) -> Converted:
    layout, left = _to_arrow(values.left)
    _, right = _to_arrow(values.right)
    bounds = pa.StructArray.from_arrays([left, right], ["left", "right"])
    return ["interval", layout, values.closed], bounds


# For each class of pandas' own dtypes, the function that converts a column to Arrow.
_WRITERS: dict[type, Callable[[Any], Converted]] = {
    pd.ArrowDtype: lambda values: (["arrow"], _whole(values)),
    pd.CategoricalDtype: lambda values: (["category", values.dtype], pa.array(values.codes)),
    pd.DatetimeTZDtype: _zoned_to_arrow,
    pd.IntervalDtype: _intervals_to_arrow,
    pd.PeriodDtype: lambda values: (["period", values.freqstr], pa.array(values.asi8)),
    pd.StringDtype: _strings_to_arrow,
}


def read_columns(layouts: list[Any], stream: bytes) -> Iterator[Any]:
    """Yield the array of each column. It may be a read-only view of the stream."""
    if layouts:
        for layout, array in zip(layouts, batch_of(stream).columns, strict=True):
            yield _from_arrow(layout, array)


def _from_arrow(layout: list[Any], array: Any) -> Any:
    kind, *parameters = layout
    return _READERS[kind](array, *parameters)


def _numbers(array: Any) -> Any:
    is_number = pa.types.is_integer(array.type) or pa.types.is_floating(array.type)
    is_accepted = is_number or pa.types.is_boolean(array.type)
    if array.null_count or not is_accepted:
        raise CodecError(f"expected a column of numbers without nulls, got one of {array.type}")
    return array.to_numpy(zero_copy_only=False)


def _masked(array: Any) -> Any:
    filler = False if pa.types.is_boolean(array.type) else 0
    data = _numbers(array.fill_null(filler))
    return _MASKED[data.dtype.kind](data, _numbers(array.is_null()))


def _times(array: Any, dtype: str) -> Any:
    return _numbers(array).view(simple_dtype(dtype))


def _zoned(array: Any, unit: str, zone: Any) -> Any:
    return pd.array(_times(array, f"<M8[{unit}]")).tz_localize("UTC").tz_convert(lift_zone(zone))


def _strings(array: Any, storage: str, has_na: bool) -> Any:
    if not (pa.types.is_string(array.type) or pa.types.is_large_string(array.type)):
        raise CodecError(f"expected a column of strings, got one of {array.type}")
    if has_na or storage == "pyarrow_numpy":
        return pd.StringDtype(storage).__from_arrow__(array)
    return pd.StringDtype(storage, na_value=np.nan).__from_arrow__(array)


def _intervals(array: Any, layout: list[Any], closed: str) -> Any:
    left, right = (_from_arrow(layout, bounds) for bounds in array.flatten())
    return pd.arrays.IntervalArray.from_arrays(left, right, closed)


def _periods(array: Any, frequency: str) -> Any:
    return pd.arrays.PeriodArray(_numbers(array), dtype=pd.PeriodDtype(frequency))


# By the first item of a layout: the function that takes the Arrow array and the rest of the layout,
# and returns the column's array.
_READERS: dict[str, Callable[..., Any]] = {
    "arrow": pd.arrays.ArrowExtensionArray,
    "category": lambda array, dtype: pd.Categorical.from_codes(_numbers(array), dtype=dtype),
    "interval": _intervals,
    "masked": _masked,
    "number": _numbers,
    "object": lambda array, layout: object_array(pandas_objects.from_arrow(layout, array)),
    "period": _periods,
    "string": _strings,
    "time": _times,
    "zoned": _zoned,
}
