"""Makes the input of a flow from the values of `--input`, by the types of the flow.

A value is read as the first of these that it can be:

- `-`, for stdin;
- the name of an existing file;
- `NAME=VALUE`, for a parameter of the flow or a field of its only one (see `run_input.py`);
- JSON;
- plain text, if the flow accepts text. Text that looks like the name of a file is rejected.

A value can have two *readings*: `2024` is valid as an `int` and as a `str`. The second reading is
used if the flow rejects the first. To *fit* a value is to convert it to the flow's types.

A flow's parameters have the *shape* "many" if its input is unpacked into several arguments.
"""

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

from holon_actors.cli.errors import InputMissing, InputRejected
from holon_actors.cli.formats import Document, Format, parse_text, too_large
from holon_actors.cli.input.documents import (
    TableReader,
    is_file,
    looks_like_file,
    read_file,
    read_stdin,
)
from holon_actors.cli.output.reporting import shortened
from holon_actors.flows import Flow, FlowInputError, coerce_input
from holon_actors.flows.inputs import parameters_of
from holon_actors.flows.signatures.json_input import FittedInput, InputTypes
from holon_actors.flows.signatures.schema import takes_private_input

_ABSENT = object()  # in place of a cell that is left out
_INLINE = "inline input"
_NUMBER_STARTS = frozenset("-0123456789")


class FlowInput:
    """Reads the input of one flow. Input of more than `limit` bytes is rejected."""

    def __init__(
        self,
        flow: Flow[Any, Any],
        limit: int = 0,
        form: Format | None = None,
        read_table: TableReader | None = None,
    ) -> None:
        self.flow = flow
        self.types = InputTypes(flow)
        self.parameters = parameters_of(flow.signature)
        self._limit = limit
        self._form = form  # the format of `--input-format`, if it was given
        self._read_table = read_table

    def read(self, source: str) -> tuple[FittedInput, tuple[str, ...]]:
        """Return the input, and notes on what could be read in two ways. An invalid value
        is returned, too: the flow rejects it.

        Raises InputMissing if a file cannot be read, InputRejected if the input is too large or
        does not have its format.
        """
        return self.fit(self._document(source))

    def fit(self, document: Document) -> tuple[FittedInput, tuple[str, ...]]:
        """Return the value of a document as input of the flow, and notes."""
        reading = document
        notes = document.notes
        if document.other is not None:
            error = self.misfit(self._argument(document))
            if error is not None:
                if self._fits_better(document.other, error):
                    reading = document.other
            elif document.other_note and self._accepts(document.other):
                notes = (*notes, document.other_note)
        if document.cells and any("" in row.values() for row in document.value):
            reading = self._with_empty_cells(reading)
        return self.types.fit(self._argument(reading)), notes

    def misfit(self, value: Any, *, is_fitted: bool = False) -> FlowInputError | None:
        """Return the error with which the types of the flow reject a value, or None."""
        try:
            coerce_input(self.flow, value if is_fitted else self.types.fit(value).value)
        except FlowInputError as error:
            return error
        except Exception as error:  # noqa: BLE001  # a user's validator; the run reports its error
            return FlowInputError(self.flow.meta.name, None, str(error))
        return None

    def _fits_better(self, other: Document, first_error: FlowInputError) -> bool:
        """Return whether to use the second reading, after the flow has rejected the first.

        If the flow rejects both, prefer the reading whose error names a single row.
        """
        error = self.misfit(self._argument(other))
        if error is None:
            return True
        return other.has_rows and _names_list_item(error) and not _names_list_item(first_error)

    def _accepts(self, document: Document) -> bool:
        return self.misfit(self._argument(document)) is None

    def _with_empty_cells(self, document: Document) -> Document:
        """Return the rows of a CSV file, with the empty cells that the flow rejects replaced.

        Each column goes through up to three stages, until the flow accepts it: its empty cells
        become null, then are left out so that the field's default applies, and last are empty text
        again.
        """
        # The columns that have reached each stage. A column stays in the sets of earlier stages.
        nulls: set[Any] = set()  # stage 1: null
        left_out: set[Any] = set()  # stage 2: left out
        texts: set[Any] = set()  # stage 3: empty text again
        filled = document
        fields = self.types.field_names()
        # This takes several rounds, as a flow that runs for each row reports one column at a time.
        while error := self.misfit(self._argument(filled)):
            sizes_before = len(nulls), len(left_out), len(texts)
            for rejected, column in rejected_cells(error):
                if rejected is _ABSENT and column in left_out:
                    texts.add(column)
                elif rejected is None and column in nulls:
                    left_out.add(column)
                    if column not in fields:  # a key of a dict has no default
                        texts.add(column)
                elif isinstance(rejected, str) and not rejected:
                    nulls.add(column)
            if sizes_before == (len(nulls), len(left_out), len(texts)):
                break
            as_null = nulls - left_out
            dropped = left_out - texts
            rows = [_with_cells_replaced(row, as_null, dropped) for row in document.value]
            filled = replace(document, value=rows)
        return filled

    def _argument(self, document: Document) -> Any:
        """Return a document's value as the input of the flow.

        A flow with several parameters unpacks a list. So a list of rows is wrapped in another
        list, to arrive whole as the first argument.
        """
        would_unpack = document.has_rows and self.parameters.shape == "many"
        return [document.value] if would_unpack else document.value

    def _document(self, source: str) -> Document:
        """Read one value of `--input`: stdin, a file, JSON or plain text."""
        if not source:
            raise InputRejected(
                _INLINE, """empty: pass a file, -, JSON or text; for an empty string, pass '""'"""
            )
        if source == "-":
            return read_stdin(
                "input",
                self._limit,
                form=self._form,
                exact=self.types.exact,
                read_table=self._read_table,
            )
        if is_file(source):
            return self._file(source)
        if len(source) > self._limit:
            raise too_large(_INLINE, self._limit)
        if looks_like_file(source):
            return self._missing(source)
        return inline_document(source, _INLINE, exact=self.types.exact) or self._text(source)

    def _file(self, source: str) -> Document:
        """Read an existing file. If its name could also be meant as text, say how to pass that."""
        names = self.parameters.inputs
        hint = ""
        if not looks_like_file(source) and names and self._accepts(Document(source)):
            hint = f"for the text, pass --input {names[0]}={source}"
        try:
            document = read_file(
                source,
                "input file",
                self._limit,
                form=self._form,
                exact=self.types.exact,
                read_table=self._read_table,
            )
        except InputRejected as error:
            if not hint:
                raise
            raise InputRejected(error.where, f"{error.reason}; {hint}") from error
        notes = (f"{source!r} is read as a file; {hint}",) if hint else ()
        return replace(document, notes=(*document.notes, *notes))

    def _missing(self, source: str) -> Document:
        """Raise the error for a file that is not there, with the way to pass its name as text."""
        try:
            return read_file(source, "input file", self._limit)
        except InputMissing as error:
            if not self._accepts(Document(source)):
                raise
            reason = f"""{error.reason}; for text, write '"{shortened(source)}"'"""
            raise InputMissing(error.what, error.path, reason) from error

    def _text(self, source: str) -> Document:
        """Read a value that is neither a file nor JSON as text. If the flow rejects the text, raise
        the error for what the user has probably meant: a number or a file.
        """
        text = Document(source)
        if self._accepts(text):
            if not self._takes_anything():
                return text
            return replace(
                text, notes=(f"{shortened(source)!r} is not a file, so it is read as text",)
            )
        # The errors below would quote the text, which may be a secret. The flow rejects it instead.
        if takes_private_input(self.flow):
            return text
        if source[0] in _NUMBER_STARTS:
            self._reject_number(source)
        return self._missing(source)

    def _reject_number(self, source: str) -> None:
        """Raise the error for text that starts like a number, and is neither JSON nor accepted."""
        try:
            parse_text(source, _INLINE, "json")
        except InputRejected as error:
            misfit = self.misfit(source)
            why = f"; as text: {misfit.reason}" if misfit else ""
            raise InputRejected(_INLINE, f"{error.reason}{why}") from error

    def _takes_anything(self) -> bool:
        """Return whether the first parameter has no type, so that a misspelt name of a file would
        be accepted as text.
        """
        schema = self.flow.input_schema()
        if self.parameters.shape == "many" and self.parameters.inputs:
            schema = schema.get("properties", {}).get(self.parameters.inputs[0], {})
        return not schema


def _with_cells_replaced(
    row: dict[str, str], as_null: set[Any], dropped: set[Any]
) -> dict[str, str | None]:
    """Return a row whose empty cells are None in some columns, and left out in others."""
    cells: dict[str, str | None] = {}
    for column, cell in row.items():
        if cell == "" and column in dropped:
            continue
        cells[column] = None if cell == "" and column in as_null else cell
    return cells


def inline_document(text: str, where: str, *, exact: bool) -> Document | None:
    """Return the JSON value of a string on the command line, or None if it is plain text. A number
    or truth value has the text as its other reading.

    Raises InputRejected for text that starts like an object, a list or a quoted text, and is not
    JSON.
    """
    if any("\udc80" <= character <= "\udcff" for character in text):
        raise InputRejected(where, "not UTF-8")
    only_json = text.lstrip()[:1] in ("{", "[", '"')
    try:
        document = parse_text(text, where, "json", exact=exact)
    except InputRejected:
        if only_json:
            raise
        return None
    return (
        document if only_json or document.value is None else replace(document, other=Document(text))
    )


def data_of(source: str | None, limit: int, form: Format | None) -> Any:
    """Return the value of `--input` for a flow whose types are not known here, with all digits and
    bytes: stdin for `-`, a file, JSON or plain text.

    Raises InputMissing and InputRejected.
    """
    if source is None:
        return None
    if source == "-":
        return read_stdin("input", limit, form=form, exact=True).value
    if is_file(source):
        return read_file(source, "input file", limit, form=form, exact=True).value
    if looks_like_file(source):
        raise InputMissing("input file", source, "no such file")
    document = inline_document(source, _INLINE, exact=True)
    return source if document is None else document.value


def _names_list_item(error: FlowInputError) -> bool:
    """Return whether a flow takes a list, and has rejected one of its items."""
    # The cause may be a `ValidationError` of pydantic, whose `loc` has an integer for a list item.
    details: list[Any] = getattr(error.__cause__, "errors", list)()
    if ", in item " in error.reason:
        return True
    return any(int in map(type, detail["loc"]) for detail in details)


def rejected_cells(error: FlowInputError) -> Iterator[tuple[Any, Any]]:
    """Yield each value that the types of a flow have rejected, with each name that leads to it."""
    for failure in (error, *error.others):
        if failure.kind == "missing":
            yield _ABSENT, failure.parameter
        for detail in getattr(failure.__cause__, "errors", list)():
            value = _ABSENT if detail["type"].startswith("missing") else detail["input"]
            yield from ((value, step) for step in detail["loc"] or (failure.parameter,))
