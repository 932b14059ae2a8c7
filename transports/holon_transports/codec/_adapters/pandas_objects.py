"""Converts columns of Python objects to Arrow arrays and back, without changing any object.

Arrow's own conversion guesses: it makes floats of integers, arrays of lists, and None of NaN. Here
all values of a column must have one class, apart from missing values. A *layout* records which
class that is, which missing value each null was, and for sequences the layout of their items.
"""

import datetime as dt
import math
from collections.abc import Callable
from decimal import Decimal
from itertools import accumulate, chain, pairwise
from typing import Any, NamedTuple
from uuid import UUID

import numpy as np
import pandas as pd
import pyarrow as pa

from holon_actors.util.values.date_classes import unfreeze
from holon_transports.codec._adapters.numpy import object_array
from holon_transports.errors import CodecError

# The values that count as missing. A layout stores each as its index in this tuple.
_MISSING = (None, np.nan, pd.NA, pd.NaT)
_MISSING_CODES = {type(value): code for code, value in enumerate(_MISSING)}
_DEPTH_MAX = 16  # of lists in lists


class _Leaf(NamedTuple):
    """A class of values without parts: its Arrow type, and the conversions if it needs any."""

    cls: type
    arrow_type: Any
    write: Callable[[Any], Any] | None = None
    read: Callable[[Any], Any] | None = None


_NUMBERS = ("?", "i1", "i2", "i4", "i8", "u1", "u2", "u4", "u8", "f4", "f8")
_LEAVES = {
    "str": _Leaf(str, pa.large_string()),
    "bytes": _Leaf(bytes, pa.large_binary()),
    "bool": _Leaf(bool, pa.bool_()),
    "int": _Leaf(int, pa.int64()),
    "float": _Leaf(float, pa.float64()),
    "date": _Leaf(unfreeze(dt.date), pa.date32()),
    "time": _Leaf(dt.time, pa.time64("us")),
    "datetime": _Leaf(unfreeze(dt.datetime), pa.timestamp("us")),
    "timedelta": _Leaf(dt.timedelta, pa.duration("us")),
    # Arrow's decimals would give all values the same number of digits.
    "Decimal": _Leaf(Decimal, pa.large_string(), str, Decimal),
    "UUID": _Leaf(UUID, pa.large_string(), str, UUID),
    "str_": _Leaf(np.str_, pa.large_string(), str, np.str_),
    **{
        dtype.str[1:]: _Leaf(dtype.type, pa.from_numpy_dtype(dtype), None, dtype.type)
        for dtype in map(np.dtype, _NUMBERS)
    },
}
_LEAF_NAMES = {leaf.cls: name for name, leaf in _LEAVES.items()}
_SEQUENCES: dict[str, Callable[[Any], Any]] = {"list": list, "tuple": tuple, "ndarray": np.array}


def to_arrow(values: list[Any], depth: int = 0) -> tuple[list[Any], Any]:
    """Return the layout and the Arrow array. Raises `CodecError`, or an error of pyarrow."""
    classes = set(map(type, values))
    missing = b""
    if not classes.isdisjoint(_MISSING_CODES) and classes != {float}:
        missing = bytes(_MISSING_CODES[type(value)] for value in values if _is_missing(value))
        values = [None if _is_missing(value) else value for value in values]
        classes = set(map(type, values)) - {type(None)}
    classes = set(map(unfreeze, classes))
    if len(classes) > 1:
        names = ", ".join(sorted(cls.__name__ for cls in classes))
        raise CodecError(f"it mixes values of the types {names}, and an Arrow column has one type")
    cls = classes.pop() if classes else bool  # Any class will do if all values are missing.
    if cls in (list, tuple, np.ndarray):
        inner, array = _sequences_to_arrow(cls, values, depth)
        return [cls.__name__, missing, inner], array
    if cls not in _LEAF_NAMES:
        raise CodecError(f"it contains values of the type {cls.__name__}, which Arrow cannot keep")
    name = _LEAF_NAMES[cls]
    return [name, missing, None], _leaves_to_arrow(_LEAVES[name], values)


def _is_missing(value: Any) -> bool:
    cls = type(value)
    if cls is float:
        return math.isnan(value)
    return cls in _MISSING_CODES


def _leaves_to_arrow(leaf: _Leaf, values: list[Any]) -> Any:
    if leaf.cls in (unfreeze(dt.datetime), dt.time):
        zones = (value.tzinfo for value in values if value is not None)
        if any(zone is not None for zone in zones):
            name = leaf.cls.__name__
            raise CodecError(f"it contains {name} objects with time zones of their own")
    if leaf.write is not None:
        values = _convert_present(leaf.write, values)
    try:
        return pa.array(values, leaf.arrow_type)
    except OverflowError:
        raise CodecError("it contains a value that does not fit into 64 bits") from None


def _convert_present(convert: Callable[[Any], Any], values: list[Any]) -> list[Any]:
    return [None if value is None else convert(value) for value in values]


def _sequences_to_arrow(cls: type, values: list[Any], depth: int) -> tuple[Any, Any]:
    """Return the layout of the items, and the Arrow array, of a column of lists, tuples or
    arrays.
    """
    if depth >= _DEPTH_MAX:
        raise CodecError(f"it contains lists that are nested more than {_DEPTH_MAX} deep")
    present = [value for value in values if value is not None]
    inner: Any
    if cls is np.ndarray and _dtype_of_all(present).kind != "O":
        inner = None  # The Arrow type is enough to restore arrays of numbers.
        flat = pa.array(np.concatenate(present))
    else:
        inner, flat = to_arrow(list(chain.from_iterable(present)), depth + 1)
    sizes = map(_size_of, values)
    offsets = pa.array(accumulate(sizes, initial=0), pa.int64())
    nulls = pa.array([value is None for value in values], pa.bool_())
    return inner, pa.LargeListArray.from_arrays(offsets, flat, mask=nulls)


def _size_of(sequence: Any) -> int:
    return 0 if sequence is None else len(sequence)


def _dtype_of_all(arrays: list[Any]) -> Any:
    dtype = arrays[0].dtype
    are_alike = all(array.ndim == 1 and array.dtype == dtype for array in arrays)
    if dtype.kind not in "biufO" or not are_alike:
        raise CodecError("its arrays must have one dimension, and one numeric or object dtype")
    return dtype


def from_arrow(layout: list[Any], array: Any) -> list[Any]:
    """Return the values that `to_arrow` was given."""
    name, missing, inner = layout
    if array.null_count != len(missing):
        raise CodecError("a column whose nulls do not match its layout")
    if name in _SEQUENCES:
        values = _sequences_from_arrow(name, inner, array)
    else:
        leaf = _LEAVES[name]
        if array.type != leaf.arrow_type:
            raise CodecError(f"a column of {name} that has the Arrow type {array.type}")
        if name == "str":
            values = array.to_numpy(zero_copy_only=False).tolist()
        else:
            values = array.to_pylist()
        if leaf.read is not None:
            values = _convert_present(leaf.read, values)
    if missing:
        nulls = np.flatnonzero(array.is_null().to_numpy(zero_copy_only=False))
        for index, code in zip(nulls.tolist(), missing, strict=True):
            values[index] = _MISSING[code]
    return values


def _sequences_from_arrow(name: str, inner: Any, array: Any) -> list[Any]:
    flat: Any
    if inner is None:
        if array.values.null_count:
            raise CodecError("a column of arrays that contain nulls")
        flat = array.values.to_numpy(zero_copy_only=False)
    else:
        flat = from_arrow(inner, array.values)
        if name == "ndarray":
            flat = object_array(flat)
    make = _SEQUENCES[name]
    return [make(flat[start:stop]) for start, stop in pairwise(array.offsets.to_pylist())]
