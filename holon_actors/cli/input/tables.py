"""Chooses how a CSV file is read for a flow, and finds the line and column of an invalid row.

The *literal* reading takes the first line as the header, and each cell as it is. It stands if the
flow accepts it, and no point in a number may group thousands. Otherwise the file is read again as a
*sheet*: see `formats.sheets`.
"""

from collections.abc import Callable
from datetime import date, datetime
from functools import cache
from typing import Any

from pydantic import TypeAdapter, ValidationError

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats import Document
from holon_actors.cli.formats.csv_text import CsvTable, table_of
from holon_actors.cli.formats.sheets import read_sheet
from holon_actors.cli.formats.spellings import Kind, find_doubtful_point, has_decimal_points
from holon_actors.cli.input.arguments import rejected_cells
from holon_actors.cli.input.row_types import row_type_of
from holon_actors.flows import Flow, FlowInputError
from holon_actors.flows.signatures.schema import takes_private_input

Rows = list[dict[str, str]]

_COLUMN_TYPES: dict[Kind, Any] = {
    "int": list[int],
    "number": list[float],
    "date": list[date],
    "datetime": list[datetime],
}


class InputTable:
    """The CSV file that is the input of a flow. Raises InputRejected.

    `misfit` returns the error with which the flow rejects some rows, or None. With `keep_going`,
    one valid row is enough for the literal reading.
    """

    def __init__(
        self,
        flow: Flow[Any, Any],
        text: str,
        where: str,
        misfit: Callable[[Rows], FlowInputError | None],
        *,
        each: bool,
        keep_going: bool,
    ) -> None:
        self._where = where
        self._misfit = misfit
        self._keep_going = keep_going
        self._row_type = row_type_of(flow, each=each)
        self._table = self._read(flow, text)
        # The flow gets copies, because it may change its rows before an error is reported.
        rows = [dict(row) for row in self._table.rows]
        self.document = Document(rows, self._table.notes, has_rows=True, cells=True)

    def _read(self, flow: Flow[Any, Any], text: str) -> CsvTable:
        try:
            literal = table_of(text, self._where)
        except InputRejected:
            literal = None
        if literal is not None and self._has_doubtful_point(literal):
            literal = None
        if literal is not None and self._is_accepted(literal.rows):
            return literal
        try:
            return read_sheet(
                text, self._where, self._row_type, has_secrets=takes_private_input(flow)
            )
        except InputRejected:
            # A flow that iterates may stop before the invalid row, such as a line of totals.
            if literal and self._row_type.is_lazy and not self._odd_keys(literal.rows[:1]):
                return literal
            raise

    def _has_doubtful_point(self, table: CsvTable) -> bool:
        """Return whether the flow would take a cell like `2.000` for 2, although it may be 2000."""
        if table.delimiter == ",":
            return False
        integers = self._list_cells(table, "int")
        if find_doubtful_point(integers) is not None:
            return True
        # Programs write three decimals between tabs and bars, but semicolons are a sign of a
        # spreadsheet with decimal commas.
        if table.delimiter != ";":
            return False
        numbers = self._list_cells(table, "number")
        return find_doubtful_point(numbers) is not None and not has_decimal_points(numbers)

    def _list_cells(self, table: CsvTable, kind: Kind) -> list[str]:
        keys = [key for key in table.header if self._row_type.kind_of(key) == kind]
        return [row[key] for key in keys for row in table.rows]

    def _is_accepted(self, rows: Rows) -> bool:
        # A table that the second reading cannot help is not validated here, because that would run
        # the user's validators and default factories once more.
        if not self._odd_keys(rows):
            return True
        if self._keep_going:
            return any(self._misfit([row]) is None for row in rows)
        return not self._row_type.is_lazy and self._misfit(rows) is None

    def _odd_keys(self, rows: Rows) -> list[str]:
        """Return the columns that are missing, forbidden, or not plain numbers and dates."""
        if not rows:
            return []
        row_type = self._row_type
        columns = rows[0].keys()
        odd = [field.keys[0] for field in row_type.required if columns.isdisjoint(field.keys)]
        if row_type.forbids_others:
            odd += columns - row_type.keys
        for key in columns:
            kind = row_type.kind_of(key)
            if kind is None:
                continue
            try:
                _column_adapter(kind).validate_python([row[key] for row in rows if row[key]])
            except ValidationError:
                odd.append(key)
        return odd

    def place_of(self, index: int) -> str:
        """Return the line of a row, with the column that the flow rejects, if there is one."""
        table = self._table
        row = table.rows[index]
        columns = dict(zip(row, table.header, strict=True))
        for key in self._rejected_keys(row) or ():
            if key in columns:
                return f"line {table.lines[index]}, column {columns[key]!r}"
            if key in self._row_type.keys:
                return f"line {table.header_line} has no column {key!r}"
        return f"line {table.lines[index]}"

    def first_invalid_place(self) -> str | None:
        """Return the file and the place of the first row that the flow rejects, if any."""
        for index, row in enumerate(self._table.rows):
            if self._rejected_keys(row) is not None:
                return f"{self._where}: {self.place_of(index)}"
        return None

    def _rejected_keys(self, row: dict[str, str]) -> list[Any] | None:
        """Return the names that lead to the invalid values of a row, or None if it is valid."""
        if self._row_type.is_lazy:
            return self._odd_keys([row]) or None
        error = self._misfit([row])
        if error is None:
            return None
        # An error about the list as a whole, such as its length, is not one of this row.
        return [key for value, key in rejected_cells(error) if type(value) is not list] or None


@cache
def _column_adapter(kind: Kind) -> TypeAdapter[Any]:
    return TypeAdapter(_COLUMN_TYPES[kind])
