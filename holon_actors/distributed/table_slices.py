"""Slices, measures and joins the tables of pandas, polars and pyarrow.

A library is never imported here: if there is a value of it, it is loaded.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from typing import Any

from holon_actors.jobs import JobError


def library_of(data: Any) -> str | None:
    """Return the name of the library if `data` is a table or a column of one, else None."""
    package = type(data).__module__.partition(".")[0]
    return package if package in _JOINS else None


def sliced_table(table: Any, start: int, stop: int) -> Any:
    """Return rows by position."""
    if not hasattr(type(table), "iloc"):
        return table[start:stop]
    # Without the shallow copy, pandas 2 warns when a flow assigns a column.
    rows = table.iloc[start:stop].copy(deep=False)
    if rows.index.nlevels > 1:  # each slice would be sent with the labels of all rows
        rows.index = rows.index.remove_unused_levels()
    return rows


def table_bytes(table: Any) -> int:
    """Return about how many bytes it takes to copy a table."""
    if library_of(table) == "polars":
        return int(table.estimated_size())
    if hasattr(type(table), "nbytes"):
        return int(table.nbytes)
    return 8 * int(table.size)  # a DataFrame of pandas, whose exact size takes long to find


def joined_tables(parts: Sequence[Any]) -> Any:
    """Return tables in a row as one. Raises `JobError` if they do not fit together."""
    library = library_of(parts[0])
    try:
        if library is None or any(library_of(part) != library for part in parts):
            raise TypeError(" and ".join(sorted({type(part).__name__ for part in parts})))
        return _JOINS[library](sys.modules[library], parts)
    except Exception as error:  # each library has errors of its own
        raise JobError(
            f"the results of the slices cannot be concatenated: {error}; return the same columns"
            " and types for each slice, or combine the results with reduce="
        ) from error


def _join_pandas(pd: Any, parts: Sequence[Any]) -> Any:
    first = parts[0]
    if isinstance(first, pd.Index):
        return first.append(list(parts[1:]))
    if not isinstance(first, pd.DataFrame | pd.Series):
        return _join_pandas(pd, [pd.Series(part) for part in parts]).array
    if any(part.ndim != first.ndim for part in parts):
        raise TypeError("DataFrame and Series")
    if first.ndim == 1:
        return pd.concat(_with_same_dtype(pd, parts))
    if all(part.columns.equals(first.columns) for part in parts):
        parts = _with_same_dtypes(pd, parts)
    return pd.concat(parts, sort=False)


def _with_same_dtypes(pd: Any, frames: Sequence[Any]) -> Sequence[Any]:
    rows = [frame.dtypes.tolist() for frame in frames]
    differing = [at for at, dtype in enumerate(rows[0]) if any(row[at] != dtype for row in rows)]
    if differing:
        frames = [frame.copy(deep=False) for frame in frames]
    for at in differing:
        columns = _with_same_dtype(pd, [frame.iloc[:, at] for frame in frames])
        for frame, column in zip(frames, columns, strict=True):
            frame.isetitem(at, column.array if column.dtype != object else column)
    return frames


def _with_same_dtype(pd: Any, columns: Sequence[Any]) -> Sequence[Any]:
    """Prevent that `concat` makes objects of a column because its slices have other categories, or
    because one slice has only missing values.
    """
    if all(column.dtype == columns[0].dtype for column in columns):
        return columns
    filled = [column for column in columns if column.notna().any()] or columns
    dtype = filled[0].dtype
    if all(isinstance(column.dtype, pd.CategoricalDtype) for column in filled):
        categories = dtype.categories.append([each.dtype.categories for each in filled]).unique()
        if dtype.ordered and any(column.dtype != dtype for column in filled):
            return columns  # no order is known for all categories
        if all(each.dtype.categories.is_monotonic_increasing for each in filled):
            categories = categories.sort_values()  # as if they had been inferred from all rows
        dtype = pd.CategoricalDtype(categories, dtype.ordered)
    elif any(column.dtype != dtype for column in filled):
        return columns
    elif dtype.kind in "biu" and not isinstance(dtype, pd.api.extensions.ExtensionDtype):
        return columns  # it has no missing value
    return [column.astype(dtype) for column in columns]


def _join_polars(pl: Any, parts: Sequence[Any]) -> Any:
    if all(isinstance(part, pl.Series) for part in parts):
        return _join_polars(pl, [part.to_frame() for part in parts]).to_series()
    schemas = [part.schema for part in parts]
    for name in schemas[0]:
        dtypes = {schema.get(name, pl.Null) for schema in schemas} - {pl.Null}
        if len(dtypes) > 1 and pl.String in dtypes:  # polars would convert the others to strings
            raise TypeError(f"column {name!r} has the types {', '.join(sorted(map(str, dtypes)))}")
    return pl.concat(parts, how="vertical_relaxed")


def _join_pyarrow(pa: Any, parts: Sequence[Any]) -> Any:
    first = parts[0]
    is_column = isinstance(first, pa.Array | pa.ChunkedArray)
    tables = [pa.table({"values": part} if is_column else part) for part in parts]
    table = pa.concat_tables(tables, promote_options="permissive")
    if isinstance(first, pa.Table):
        return table
    if isinstance(first, pa.ChunkedArray):
        return table.column(0)
    columns = [column.combine_chunks() for column in table.columns]
    return columns[0] if is_column else pa.RecordBatch.from_arrays(columns, schema=table.schema)


_JOINS: dict[str, Callable[[Any, Sequence[Any]], Any]] = {
    "pandas": _join_pandas,
    "polars": _join_polars,
    "pyarrow": _join_pyarrow,
}
