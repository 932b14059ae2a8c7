"""Adapters for pandas. The data of columns and indexes is sent as Arrow, see `pandas_columns`.

Names, and the labels of an index of objects, may be of any types that the codec can send. What
arrives owns its memory, so it can be changed in place.

An *adapter* tells the codec how to send a class that is not the user's: one function reads a value
as a list of fields, and another builds the value from these fields.
"""

from collections.abc import Iterator
from typing import Any

import numpy as np
import pandas as pd

from holon_transports.codec._adapters.numpy import object_array
from holon_transports.codec._adapters.pandas_times import (
    lift_frequency,
    lift_zone,
    lower_frequency,
    lower_zone,
)
from holon_transports.codec.adapters import adapter, imported

_INDEXES = (
    pd.Index,
    pd.CategoricalIndex,
    pd.DatetimeIndex,
    pd.IntervalIndex,
    pd.PeriodIndex,
    pd.TimedeltaIndex,
)
_ARRAYS = (
    "ArrowExtensionArray",
    "ArrowStringArray",
    "BooleanArray",
    "Categorical",
    "DatetimeArray",
    "FloatingArray",
    "IntegerArray",
    "IntervalArray",
    "PeriodArray",
    "StringArray",
    "TimedeltaArray",
)


def _arrow() -> Any:
    """Return the module for columns. Single values need no pyarrow."""
    return imported(
        "holon_transports.codec._adapters.pandas_columns", "serializing a table of pandas"
    )


def _columns_of(table: Any) -> Iterator[tuple[str, Any]]:
    """Yield the columns of a DataFrame or Series, each with the words for it in an error."""
    if isinstance(table, pd.Series):
        description = "a Series" if table.name is None else f"column {table.name!r}"
        yield description, table
    else:
        for name, column in table.items():
            yield f"column {name!r}", column


def check_columns(table: Any) -> None:
    """Raise `CodecError` if a column of a DataFrame or Series cannot be sent."""
    for description, column in _columns_of(table):
        # Only for objects do the values matter. For any other column, the dtype is enough.
        sample = column if column.dtype == object else column.iloc[:0]
        _arrow().converted(description, sample)


def _only_column(layouts: list[Any], stream: bytes) -> Any:
    (values,) = _arrow().read_columns(layouts, stream)
    return values.copy()


def _read_table(table: Any) -> list[Any]:
    names = table.name if isinstance(table, pd.Series) else table.columns
    columns = _arrow().write_columns(_columns_of(table))
    return [names, table.index, *columns, table.attrs, table.flags.allows_duplicate_labels]


def _frame(
    columns: pd.Index,
    index: pd.Index,
    layouts: list[Any],
    stream: bytes,
    attrs: dict[Any, Any],
    duplicate_labels: bool,
) -> Any:
    arrays = map(_with_fixed_dtype, _arrow().read_columns(layouts, stream))
    # Without columns, only the index gives the frame its length.
    initial_index = None if layouts else index
    # The copy also joins the columns of each dtype, without which pandas warns of fragmentation.
    frame = pd.DataFrame(dict(enumerate(arrays)), index=initial_index, copy=True)
    frame.index = index
    frame.columns = columns
    frame.attrs = attrs
    frame.flags.allows_duplicate_labels = duplicate_labels
    return frame


def _with_fixed_dtype(values: Any) -> Any:
    """Keep pandas from looking for a better dtype for objects."""
    return pd.Series(values, dtype=object, copy=False) if values.dtype == object else values


def _series(
    name: Any,
    index: pd.Index,
    layouts: list[Any],
    stream: bytes,
    attrs: dict[Any, Any],
    duplicate_labels: bool,
) -> Any:
    values = _only_column(layouts, stream)
    series = pd.Series(values, index, values.dtype, name, copy=False)
    series.attrs = attrs
    series.flags.allows_duplicate_labels = duplicate_labels
    return series


def _read_index(index: Any) -> list[Any]:
    """Return the arguments of `_index`. Objects are sent as labels, and anything else as Arrow."""
    if index.dtype == object:
        return [index.name, None, index.tolist(), [], b""]
    has_frequency = isinstance(index, pd.DatetimeIndex | pd.TimedeltaIndex)
    frequency = lower_frequency(index.freq) if has_frequency else None
    description = "the index" if index.name is None else f"the index {index.name!r}"
    return [index.name, frequency, None, *_arrow().write_columns([(description, index)])]


def _index(
    name: Any, frequency: Any, labels: list[Any] | None, layouts: list[Any], stream: bytes
) -> Any:
    values = _only_column(layouts, stream) if labels is None else object_array(labels)
    index = pd.Index(values, dtype=values.dtype, name=name, copy=False, tupleize_cols=False)
    if frequency is not None:
        index = type(index)(index, freq=lift_frequency(frequency), name=name)
    return index


def _range_index(start: int, stop: int, step: int, name: Any) -> Any:
    return pd.RangeIndex(start, stop, step, name=name)


def _read_multi_index(index: Any) -> list[Any]:
    return [list(index.levels), list(map(np.asarray, index.codes)), list(index.names)]


def _multi_index(levels: list[pd.Index], codes: list[np.ndarray], names: list[Any]) -> Any:
    return pd.MultiIndex(levels, codes, names=names, verify_integrity=True)


def _read_array(values: Any) -> list[Any]:
    column = pd.Series(values, copy=False)
    return list(_arrow().write_columns([(f"a {type(values).__name__}", column)]))


def _array(layouts: list[Any], stream: bytes) -> Any:
    return pd.array(_only_column(layouts, stream), copy=False)


def _categories(categories: pd.Index | None, ordered: bool | None) -> Any:
    return pd.CategoricalDtype(categories, ordered)


def _timestamp(moment: np.datetime64, zone: Any) -> Any:
    timestamp = pd.Timestamp(moment)
    if zone is None:
        return timestamp
    return timestamp.tz_localize("UTC").tz_convert(lift_zone(zone))


def _timedelta(duration: np.timedelta64) -> Any:
    return pd.Timedelta(duration)


def _period(ordinal: int, frequency: str) -> Any:
    return pd.Period(ordinal=ordinal, freq=frequency)


def _interval(left: Any, right: Any, closed: str) -> Any:
    return pd.Interval(left, right, closed)


ADAPTERS = (
    adapter(pd.DataFrame, "pandas.DataFrame", _read_table, _frame),
    adapter(pd.Series, "pandas.Series", _read_table, _series),
    *(adapter(cls, f"pandas.{cls.__name__}", _read_index, _index) for cls in _INDEXES),
    adapter(
        pd.RangeIndex,
        "pandas.RangeIndex",
        lambda v: [v.start, v.stop, v.step, v.name],
        _range_index,
    ),
    adapter(pd.MultiIndex, "pandas.MultiIndex", _read_multi_index, _multi_index),
    *(adapter(getattr(pd.arrays, name), f"pandas.{name}", _read_array, _array) for name in _ARRAYS),
    adapter(
        pd.CategoricalDtype,
        "pandas.CategoricalDtype",
        lambda value: [value.categories, value.ordered],
        _categories,
    ),
    adapter(pd.Timestamp, "pandas.Timestamp", lambda v: [v.asm8, lower_zone(v.tzinfo)], _timestamp),
    adapter(pd.Timedelta, "pandas.Timedelta", lambda value: [value.asm8], _timedelta),
    adapter(pd.Period, "pandas.Period", lambda value: [value.ordinal, value.freqstr], _period),
    adapter(pd.Interval, "pandas.Interval", lambda v: [v.left, v.right, v.closed], _interval),
    adapter(type(pd.NA), "pandas.NA", lambda value: [], lambda: pd.NA),
    adapter(type(pd.NaT), "pandas.NaT", lambda value: [], lambda: pd.NaT),
)
