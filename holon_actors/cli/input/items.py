"""The items of `--each`: the elements of a list, the lines of JSON Lines, or the rows of CSV."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace
from difflib import get_close_matches
from typing import Any

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats import Document, Format
from holon_actors.cli.input.arguments import FlowInput, inline_document
from holon_actors.cli.input.documents import is_file, read_bytes, read_document, read_file
from holon_actors.flows import Flow
from holon_actors.flows.json_input import FittedInput, UnknownKey

__all__ = ["read_items"]

_EXPECTED = "pass a JSON list, JSON Lines or CSV as --input"
_ONE_ITEM = "the list is one item of JSON Lines; for its elements, pass --input-format json"


def read_items(
    flow: Flow[Any, Any], sources: Sequence[str], limit: int, form: Format | None
) -> tuple[FittedInput, tuple[str, ...]]:
    """Return the list of items, each as input of the flow, and notes on how it was read. Items that
    do not fit are in it, too: the flow refuses them one by one.

    Raises InputMissing, and InputRejected if the input is no list.
    """
    if len(sources) != 1:
        raise InputRejected("--each", f"needs exactly one input: {_EXPECTED}")
    one, rows = FlowInput(flow, limit), FlowInput(flow.map(), limit)
    document = _document(sources[0], limit, form, exact=one.types.exact)
    document = _reading(document, one)
    if type(document.value) is not list:
        raise InputRejected("--each", f"the input is not a list: {_EXPECTED}")
    items: list[Any] = []
    unknown: dict[str, UnknownKey] = {}
    for value in document.value:
        fitted = _row(value, one, rows) if document.cells else one.types.fit(value)
        items.append(fitted.value)
        unknown.update((key.path, key) for key in fitted.unknown_keys)
    return FittedInput(items, tuple(unknown.values())), document.notes


def _document(source: str, limit: int, form: Format | None, *, exact: bool) -> Document:
    if source == "-":
        return _of_stdin(limit, form, exact=exact)
    inline = None if is_file(source) else inline_document(source, "inline input", exact=exact)
    return inline or read_file(source, "input file", limit, form=form, exact=exact)


def _of_stdin(limit: int, form: Format | None, *, exact: bool) -> Document:
    """Return a JSON list, or else JSON Lines, unless the format is given."""
    content, where = read_bytes("-", "input", limit), "input on stdin"
    if form is not None:
        return read_document(content, where, limit, form=form, exact=exact)
    try:
        found = read_document(content, where, limit, name="stdin.jsonl", exact=exact)
    except InputRejected as error:
        reason = f"{error.reason}; for another format, pass --input-format"
        raise InputRejected(where, reason) from error
    return replace(found, other=None) if type(found.value) is list else found


def _reading(document: Document, one: FlowInput) -> Document:
    """Return the reading that has the items: the only list of TOML, or the only line of JSON Lines.
    A line that is a list is one item if the flow accepts it.
    """
    if document.other is None or not document.other.records:
        return document
    if type(document.value) is not list:
        return document.other
    if one.misfit(document.value) is not None:
        return document
    return replace(document.other, notes=(_ONE_ITEM,))


def _row(row: dict[str, str], one: FlowInput, rows: FlowInput) -> FittedInput:
    """Return a row of CSV as input. A flow whose only parameter takes no object gets the cell of
    the column with that name. Columns that no parameter takes are ignored.
    """
    names = one.parameters.inputs
    if one.parameters.shape == "one" and names[0] in row and one.misfit(row) is not None:
        cell = row[names[0]]
        fits = one.misfit(cell) is None
        if not cell and not fits and one.misfit(None) is None:
            return FittedInput(None)
        if fits or len(row) == 1 or not one.types.field_names():
            return one.types.fit(cell)
    ignored: list[UnknownKey] = []
    if one.parameters.shape == "many" and not one.parameters.takes_any_keyword:
        free = {name.lower(): name for name in names if name not in row}
        for column in row:
            if column not in one.parameters.names:
                close = get_close_matches(column.lower(), free, n=1)
                ignored.append(UnknownKey(f"$.{column}", free[close[0]] if close else None))
        row = {column: cell for column, cell in row.items() if column in one.parameters.names}
    if "" not in row.values():
        fitted = one.types.fit(row)
        return FittedInput(fitted.value, (*ignored, *fitted.unknown_keys))
    fitted, _ = rows.fit(Document([row], records=True, cells=True))
    keys = (replace(key, path=key.path.replace("$[0]", "$", 1)) for key in fitted.unknown_keys)
    return FittedInput(fitted.value[0], (*ignored, *keys))
