"""Slices, measures and joins the tables of pandas, polars and pyarrow.

A library is never imported here: if there is a value of it, it is loaded.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

from holon_actors.jobs import JobError


def library_of(data: Any) -> str | None:
    """Return the name of the library if `data` is a table or a column of one, else None."""
    package = type(data).__module__.partition(".")[0]
    return package if package in _JOINS else None


def sliced_table(table: Any, start: int, stop: int) -> Any:
    """Return rows by position."""
    if library_of(table) == "polars":  # its brackets drop rows that have no columns
        return table.slice(start, stop - start)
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
    """Return tables in a row as one. Raises `JobError` if they are incompatible."""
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
    are_categorical = all(isinstance(index, pd.CategoricalIndex) for index in indexes)
    return _with_same_dtype(pd, indexes) if are_categorical else indexes


def _align_dtypes(pd: Any, frames: Sequence[Any]) -> None:
    """Give each column the same dtype in the frames that have it, in place."""
    by_position = all(frame.columns.equals(frames[0].columns) for frame in frames)  # names repeat
    places: dict[Any, list[tuple[Any, int, Any]]] = {}
    for frame in frames:
        for at, (name, dtype) in enumerate(frame.dtypes.items()):
            places.setdefault(at if by_position else name, []).append((frame, at, dtype))
    for found in places.values():
        if any(dtype != found[0][2] for _, _, dtype in found):
            columns = _with_same_dtype(pd, [frame.iloc[:, at] for frame, at, _ in found])
            for (frame, at, _), column in zip(found, columns, strict=True):
                frame.isetitem(at, column.array if column.dtype != object else column)


def _with_same_dtype(pd: Any, columns: Sequence[Any]) -> Sequence[Any]:
    """Prevent that `concat` makes objects of a column because its slices have other categories, or
    because one slice has only missing values.
    """
    if all(column.dtype == columns[0].dtype for column in columns):
        return columns
    filled = [column for column in columns if column.notna().any()] or columns
    dtype = filled[0].dtype
    if all(isinstance(column.dtype, pd.CategoricalDtype) for column in filled):
        if dtype.ordered and any(column.dtype != dtype for column in filled):
            return columns  # no order is known for all categories
        known: list[Any] = [getattr(each.dtype, "categories", ()) for each in columns]
        known = [each for each in known if len(each) and not dtype.ordered] or [dtype.categories]
        categories = known[0].append(known[1:]).unique()
        if all(each.is_monotonic_increasing for each in known):
            with suppress(TypeError):  # numbers and strings have no order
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
    tables = [pa.table({"values": part} if is_column else part) for part in parts]
    if not any(each.num_columns for each in tables):  # `concat_tables` drops such rows
        return type(first).from_pydict({"rows": pa.nulls(sum(map(len, parts)))}).select([])
    are_alike = all(each.schema == tables[0].schema for each in tables)
    # Promotion rejects repeated column names.
    table = pa.concat_tables(tables, promote_options="none" if are_alike else "permissive")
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
