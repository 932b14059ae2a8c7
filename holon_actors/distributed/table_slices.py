"""Slices, measures and joins the tables of pandas, polars and pyarrow.

These libraries are optional, and are never imported here. If a table exists, its library is already
in `sys.modules`.
"""

import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from holon_actors.jobs import JobError


def library_of(data: Any) -> str | None:
    """Return the name of the library if `data` is a table or a column of one, else None."""
    package, _, _ = type(data).__module__.partition(".")
    return package if package in _JOINS else None


def sliced_table(table: Any, start: int, stop: int) -> Any:
    """Return rows by position."""
    if library_of(table) == "polars":  # Indexing in polars drops rows that have no columns.
        return table.slice(start, stop - start)
    if not hasattr(type(table), "iloc"):
        return table[start:stop]
    # Without the shallow copy, pandas 2 warns when a flow assigns a column.
    rows = table.iloc[start:stop].copy(deep=False)
    # A slice of a MultiIndex keeps the labels of all rows, and they would be sent with each slice.
    if rows.index.nlevels > 1:
        rows.index = rows.index.remove_unused_levels()
    return rows


def table_bytes(table: Any) -> int:
    """Return about how many bytes it takes to copy a table."""
    if library_of(table) == "polars":
        return int(table.estimated_size())
    if hasattr(type(table), "nbytes"):
        return int(table.nbytes)
    # The exact size of a pandas DataFrame takes long to find, so each cell counts as 8 bytes.
    return 8 * int(table.size)


def joined_tables(parts: Sequence[Any]) -> Any:
    """Return consecutive tables as one. Raises `JobError` if they are incompatible."""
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
        first, *rest = _with_same_categories(pd, parts)
        return first.append(rest)
    if not isinstance(first, pd.DataFrame | pd.Series):
        return _join_pandas(pd, [pd.Series(part) for part in parts]).array
    if any(part.ndim != first.ndim for part in parts):
        raise TypeError("DataFrame and Series")
    indexes = _with_same_categories(pd, [part.index for part in parts])
    parts = [part.copy(deep=False) for part in parts]
    for part, index in zip(parts, indexes, strict=True):
        part.index = index
    if first.ndim == 1:
        return pd.concat(_with_same_dtype(pd, parts))
    _align_dtypes(pd, parts)
    return pd.concat(parts, sort=False)


def _with_same_categories(pd: Any, indexes: Sequence[Any]) -> Sequence[Any]:
    """Give categorical indexes the same categories. Other indexes are returned as they are."""
    are_categorical = all(isinstance(index, pd.CategoricalIndex) for index in indexes)
    return _with_same_dtype(pd, indexes) if are_categorical else indexes


class _Place(NamedTuple):
    """Where a column is in one of the frames, and its dtype there."""

    frame: Any
    position: int
    dtype: Any


def _align_dtypes(pd: Any, frames: Sequence[Any]) -> None:
    """Give each column the same dtype in the frames that have it, in place."""
    # Columns are matched by position if the frames have the same ones, as names may repeat.
    by_position = all(frame.columns.equals(frames[0].columns) for frame in frames)
    places_by_column: dict[Any, list[_Place]] = {}
    for frame in frames:
        for position, (name, dtype) in enumerate(frame.dtypes.items()):
            key = position if by_position else name
            places_by_column.setdefault(key, []).append(_Place(frame, position, dtype))

    for places in places_by_column.values():
        if any(place.dtype != places[0].dtype for place in places):
            columns = [place.frame.iloc[:, place.position] for place in places]
            for place, column in zip(places, _with_same_dtype(pd, columns), strict=True):
                values = column.array if column.dtype != object else column
                place.frame.isetitem(place.position, values)


def _with_same_dtype(pd: Any, columns: Sequence[Any]) -> Sequence[Any]:
    """Return the slices of a column with one dtype, where `concat` would fall back to `object`. It
    does so if the slices have different categories, or if one slice has only missing values.
    """
    if all(column.dtype == columns[0].dtype for column in columns):
        return columns
    filled = [column for column in columns if column.notna().any()] or columns
    dtype = filled[0].dtype
    if all(isinstance(column.dtype, pd.CategoricalDtype) for column in filled):
        if dtype.ordered and any(column.dtype != dtype for column in filled):
            return columns  # no order is known for all categories
        dtype = pd.CategoricalDtype(_all_categories(columns, dtype), dtype.ordered)
    elif any(column.dtype != dtype for column in filled):
        return columns
    elif dtype.kind in "biu" and not isinstance(dtype, pd.api.extensions.ExtensionDtype):
        return columns  # numpy's booleans and integers cannot hold a missing value.
    return [column.astype(dtype) for column in columns]


def _all_categories(columns: Sequence[Any], first_dtype: Any) -> Any:
    """Return the categories of all slices of a column. If they are ordered, all have the same."""
    indexes: list[Any] = []
    if not first_dtype.ordered:
        indexes = [getattr(column.dtype, "categories", ()) for column in columns]
        indexes = [index for index in indexes if len(index)]
    first, *rest = indexes or [first_dtype.categories]
    categories = first.append(rest).unique()

    # pandas sorts the categories that it infers, so those of all rows together would be sorted too.
    if all(index.is_monotonic_increasing for index in (first, *rest)):
        with suppress(TypeError):  # A mix of numbers and strings cannot be sorted.
            categories = categories.sort_values()
    return categories


def _join_polars(pl: Any, parts: Sequence[Any]) -> Any:
    if all(isinstance(part, pl.Series) for part in parts):
        return _join_polars(pl, [part.to_frame() for part in parts]).to_series()
    schemas = [part.schema for part in parts]
    if not any(schemas):  # `concat` drops rows that have no columns
        return pl.DataFrame(height=sum(map(len, parts)))
    for name in schemas[0]:
        _check_polars_types(pl, name, {schema.get(name, pl.Null) for schema in schemas})
    return pl.concat(parts, how="vertical_relaxed")


def _check_polars_types(pl: Any, name: str, dtypes: set[Any]) -> None:
    """Raise `TypeError` where polars would make strings of numbers, or numbers of times."""
    dtypes = dtypes - {pl.Null}
    if len(dtypes) < 2:
        return
    bases = {dtype.base_type() for dtype in dtypes}
    if bases <= {pl.List, pl.Array}:
        _check_polars_types(pl, name, {dtype.inner for dtype in dtypes})
    elif bases == {pl.Struct}:
        structs = [dtype.to_schema() for dtype in dtypes]
        for field in sorted(set().union(*structs)):
            inner = {struct.get(field, pl.Null) for struct in structs}
            _check_polars_types(pl, f"{name}.{field}", inner)
    elif not (
        len(bases) == 1
        or bases in ({pl.Date, pl.Datetime}, {pl.Categorical, pl.Enum})
        or all(base.is_numeric() for base in bases - {pl.Boolean})
    ):
        raise TypeError(f"column {name!r} has the types {', '.join(sorted(map(str, dtypes)))}")


def _join_pyarrow(pa: Any, parts: Sequence[Any]) -> Any:
    first = parts[0]
    is_column = isinstance(first, pa.Array | pa.ChunkedArray)
    if is_column:
        tables = [pa.table({"values": part}) for part in parts]
    else:
        tables = [pa.table(part) for part in parts]
    # `concat_tables` drops rows that have no columns, so such a table is made directly.
    if not any(table.num_columns for table in tables):
        row_count = sum(map(len, parts))
        return type(first).from_pydict({"rows": pa.nulls(row_count)}).select([])

    # Types are promoted only if they differ, as promotion rejects repeated column names.
    are_alike = all(table.schema == tables[0].schema for table in tables)
    promotion = "none" if are_alike else "permissive"
    table = pa.concat_tables(tables, promote_options=promotion)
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
