"""Turns the values of `--input` into the input of a flow, and prints notes on how they were read.

`input_of` is for a loaded flow, whose types decide how a value is read. `untyped_input_of` is for a
flow of which only the name is known, so the worker or node converts the values. With `--each`, the
input is a list of *items*, and each item is the input of one run.

To *fit* a value is to convert it to the flow's types, and `misfit` returns the error if the flow
rejects it. A document may have a second *reading*, `other`: one line of JSON Lines is a value, or a
list of that value. The *shape* of a flow's parameters is "one" if it takes its input whole, and
"many" if the input is unpacked into several arguments.
"""

import re
from collections.abc import Sequence
from dataclasses import dataclass, replace
from difflib import get_close_matches
from functools import partial
from typing import Any

import click

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats import Document, Format, too_large
from holon_actors.cli.input.arguments import FlowInput, data_of, inline_document
from holon_actors.cli.input.documents import (
    TableReader,
    is_file,
    read_bytes,
    read_document,
    read_file,
)
from holon_actors.cli.input.loading import input_when_none_given
from holon_actors.cli.output.reporting import note, shortened
from holon_actors.cli.output.terminal_text import json_line
from holon_actors.cli.settings import Settings
from holon_actors.flows import Flow, FlowInputError
from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.inputs import NO_INPUT
from holon_actors.flows.signatures.json_input import FittedInput, UnknownKey
from holon_actors.flows.signatures.shape import entry_of
from holon_actors.flows.signatures.text_input import PADDING, read_named_texts

_EXPECTED = "pass a JSON list, JSON Lines or CSV as --input"
_ONE_ITEM = "the list is one item of JSON Lines; for its elements, pass --input-format json"

_NAMED = re.compile(r"([^\W\d]\w*)=(.*)", re.DOTALL)
_BASE64 = re.compile(r"(?:[A-Za-z\d]{4})*(?:[A-Za-z\d]{2}==|[A-Za-z\d]{3}=)", re.ASCII)


def read_items(
    flow: Flow[Any, Any],
    sources: Sequence[str],
    limit: int,
    form: Format | None,
    read_table: TableReader,
) -> tuple[FittedInput, tuple[str, ...]]:
    """Return the list of items, each as input of the flow, and notes on how it was read. Invalid
    items are in it, too: the flow rejects them one by one.

    Raises InputMissing, and InputRejected if the input is no list.
    """
    if len(sources) != 1:
        raise InputRejected("--each", f"needs exactly one input: {_EXPECTED}")
    item_input = FlowInput(flow, limit)  # reads a single item
    list_input = FlowInput(flow.map(), limit)  # reads a list of items
    document = _document(sources[0], limit, form, read_table, exact=item_input.types.exact)
    document = _reading(document, item_input)
    if type(document.value) is not list:
        raise InputRejected("--each", f"the input is not a list: {_EXPECTED}")
    items: list[Any] = []
    unknown: dict[str, UnknownKey] = {}
    for value in document.value:
        fitted = (
            _row(value, item_input, list_input) if document.cells else item_input.types.fit(value)
        )
        items.append(fitted.value)
        unknown.update((key.path, key) for key in fitted.unknown_keys)
    return FittedInput(items, tuple(unknown.values())), document.notes


def _document(
    source: str, limit: int, form: Format | None, read_table: TableReader, *, exact: bool
) -> Document:
    if source == "-":
        return _of_stdin(limit, form, read_table, exact=exact)
    inline = None if is_file(source) else inline_document(source, "inline input", exact=exact)
    return inline or read_file(
        source, "input file", limit, form=form, exact=exact, read_table=read_table
    )


def _of_stdin(limit: int, form: Format | None, read_table: TableReader, *, exact: bool) -> Document:
    """Return a JSON list, or else JSON Lines, unless the format is given."""
    content = read_bytes("-", "input", limit)
    where = "input on stdin"
    if form is not None:
        return read_document(content, where, limit, form=form, exact=exact, read_table=read_table)
    try:
        document = read_document(content, where, limit, name="stdin.jsonl", exact=exact)
    except InputRejected as error:
        reason = f"{error.reason}; for another format, pass --input-format"
        raise InputRejected(where, reason) from error
    return replace(document, other=None) if type(document.value) is list else document


def _reading(document: Document, item_input: FlowInput) -> Document:
    """Choose the reading of a document that is the list of items.

    A TOML file with one list, and a JSON Lines file with one line, have two readings. If that line
    is itself a list, it counts as a single item if the flow accepts it.
    """
    if document.other is None or not document.other.has_rows:
        return document
    if type(document.value) is not list:
        return document.other
    if item_input.misfit(document.value) is not None:
        return document
    return replace(document.other, notes=(_ONE_ITEM,))


def _row(row: dict[str, str], item_input: FlowInput, list_input: FlowInput) -> FittedInput:
    """Return a row of CSV as input. A flow whose only parameter takes no object gets the cell of
    the column with that name. Columns that no parameter takes are ignored.
    """
    names = item_input.parameters.inputs
    # If the flow's only parameter rejects the whole row, try the cell with its name.
    if (
        item_input.parameters.shape == "one"
        and names[0] in row
        and item_input.misfit(row) is not None
    ):
        cell = row[names[0]]
        fits = item_input.misfit(cell) is None
        if not cell and not fits and item_input.misfit(None) is None:
            return FittedInput(None)
        if fits or len(row) == 1 or not item_input.types.field_names():
            return item_input.types.fit(cell)

    # Drop the columns that no parameter takes, and note the name that each may have meant.
    ignored: list[UnknownKey] = []
    if item_input.parameters.shape == "many" and not item_input.parameters.takes_any_keyword:
        unmatched_names = {name.lower(): name for name in names if name not in row}
        for column in row:
            if column not in item_input.parameters.names:
                similar = get_close_matches(column.lower(), unmatched_names, n=1)
                meant = unmatched_names[similar[0]] if similar else None
                ignored.append(UnknownKey(f"$.{column}", meant))
        row = {
            column: cell for column, cell in row.items() if column in item_input.parameters.names
        }

    if "" not in row.values():
        fitted = item_input.types.fit(row)
        return FittedInput(fitted.value, (*ignored, *fitted.unknown_keys))
    # Only `FlowInput.fit` handles empty cells, and it takes a whole table. So pass a table of one
    # row.
    fitted, _ = list_input.fit(Document([row], has_rows=True, cells=True))
    keys = (replace(key, path=key.path.replace("$[0]", "$", 1)) for key in fitted.unknown_keys)
    return FittedInput(fitted.value[0], (*ignored, *keys))


def _read_table(
    flow: Flow[Any, Any], text: str, where: str, *, each: bool, keep_going: bool
) -> Document:
    """Read CSV by the types of a flow, and keep the table for the report of an error."""
    from holon_actors.cli.input.tables import InputTable  # noqa: PLC0415  # only for CSV

    flow_input = FlowInput(flow)
    if each:
        misfit = partial(_misfit_of_items, flow_input, FlowInput(flow.map()))
    else:
        misfit = partial(_misfit_of_table, flow_input)
    table = InputTable(flow, text, where, misfit, each=each, keep_going=keep_going)
    ctx = click.get_current_context(silent=True)
    if ctx is not None:
        ctx.ensure_object(Settings).input_table = table
    return table.document


def _misfit_of_table(flow_input: FlowInput, rows: list[dict[str, str]]) -> FlowInputError | None:
    # The rows are copied, because a user's validator may change them.
    fitted, _ = flow_input.fit(Document([*map(dict, rows)], has_rows=True, cells=True))
    return flow_input.misfit(fitted.value, is_fitted=True)


def _misfit_of_items(
    item_input: FlowInput, list_input: FlowInput, rows: list[dict[str, str]]
) -> FlowInputError | None:
    for row in rows:
        fitted = _row(dict(row), item_input, list_input)
        error = item_input.misfit(fitted.value, is_fitted=True)
        if error is not None:
            return error
    return None


# --- a single input, which may be several `NAME=VALUE` (see `read_named_texts`) ---


@dataclass(frozen=True)
class UntypedInput:
    """The input of a flow of which only the name is known."""

    value: Any
    is_named: bool = False  # `value` is a dict for `read_named_texts`


def read_values(
    flow_input: FlowInput, sources: Sequence[str]
) -> tuple[FittedInput, tuple[str, ...]]:
    """Return the input, and notes on what could be read in two ways. Invalid values are in
    it, too: the flow rejects them.

    Raises the errors of `FlowInput.read`, and InputRejected for a name that is unknown or comes
    twice.
    """
    last = sources[-1]
    if _is_named(last, flow_input) and not is_file(last):
        try:
            return read_named_texts(flow_input.flow, _texts_by_name(sources, flow_input.flow)), ()
        except FlowInputError as error:
            where = "input" if error.parameter is None else f"input {error.parameter!r}"
            raise InputRejected(where, error.reason) from error
    fitted, notes = flow_input.read(last)
    return fitted, (*notes, *_note_on_unused(sources))


def read_untyped(
    sources: Sequence[str], limit: int, form: Format | None
) -> tuple[UntypedInput, tuple[str, ...]]:
    """Like `read_values`, for a flow whose code is not loaded.

    Raises InputMissing and InputRejected.
    """
    if not sources:
        return UntypedInput(NO_INPUT), ()
    last = sources[-1]
    notes = _note_on_unused(sources)
    if last == "-" or is_file(last):
        return UntypedInput(data_of(last, limit, form)), notes
    if len(last) > limit:
        raise too_large("inline input", limit)
    named = _NAMED.fullmatch(last)
    if named is None:
        return UntypedInput(data_of(last, limit, form)), notes
    if len(sources) == 1 and _BASE64.fullmatch(last):
        # Base64 such as `aGk=` looks like NAME=VALUE. Without the flow's hints, text is the more
        # likely meaning.
        name, text = named.groups()
        hint = f"""to set a parameter, write {shortened(name)}='"{text}"'"""
        return UntypedInput(last), (f"{shortened(last)!r} is read as text; {hint}",)
    return UntypedInput(_texts_by_name(sources), is_named=True), ()


def _note_on_unused(sources: Sequence[str]) -> tuple[str, ...]:
    if len(sources) == 1:
        return ()
    return (f"only the last --input is used: {shortened(sources[-1])!r}",)


def _is_named(source: str, flow_input: FlowInput) -> bool:
    """Return whether a value of `--input` has the form NAME=VALUE."""
    match = _NAMED.fullmatch(source)
    if match is None:
        return False
    name, text = match.groups()
    # Base64 text such as `aGk=` looks like a name with an empty value.
    return text not in PADDING or name in flow_input.parameters.names


def _texts_by_name(sources: Sequence[str], flow: Flow[Any, Any] | None = None) -> dict[str, str]:
    """Return the text of each NAME=VALUE. Raises InputRejected, also for malformed JSON."""
    texts: dict[str, str] = {}
    for source in sources:
        match = _NAMED.fullmatch(source)
        if match is None:
            raise InputRejected(
                f"input {shortened(source)!r}", "not NAME=VALUE, but the last --input is"
            )
        name, text = match.groups()
        if name in texts:
            raise InputRejected(f"input {name!r}", "specified twice")
        try:
            inline_document(text, f"input {name!r}", exact=True)
        except InputRejected:
            # For a string, `[draft] plan` is no attempt at a list.
            may_be_text = text.startswith(("[", "{")) and text.isprintable()
            if not (may_be_text and flow is not None and _is_string_parameter(flow, name)):
                raise
        texts[name] = text
    return texts


def _is_string_parameter(flow: Flow[Any, Any], name: str) -> bool:
    """Return whether the hint of a flow's parameter is `str`, or `str | None`."""
    body = entry_of(flow).body
    return isinstance(body, FunctionBody) and body.contract.hints.get(name) in (str, str | None)


def input_of(
    flow: Flow[Any, Any],
    sources: Sequence[str],
    max_input: int,
    input_format: Format | None,
    *,
    as_json: bool,
    each: bool = False,
    keep_going: bool = False,
) -> Any:
    """Return the input that the values of `--input` make. Without any, parameters keep their
    defaults. With `each`, it is a list of inputs.

    Raises InputMissing and InputRejected.
    """
    read_table = partial(_read_table, flow, each=each, keep_going=keep_going)
    if each:
        fitted, notes = read_items(flow, sources, max_input, input_format, read_table)
    elif sources:
        fitted, notes = read_values(FlowInput(flow, max_input, input_format, read_table), sources)
    else:
        return input_when_none_given(flow)
    _show_notes(notes, as_json)
    _warn(fitted.unknown_keys, as_json)
    return fitted.value


def untyped_input_of(
    sources: Sequence[str], max_input: int, input_format: Format | None, *, as_json: bool
) -> UntypedInput:
    """Like `input_of`, for a flow of which only the name is known."""
    untyped, notes = read_untyped(sources, max_input, input_format)
    _show_notes(notes, as_json)
    return untyped


def _show_notes(notes: tuple[str, ...], as_json: bool) -> None:
    """Report on stderr how unclear parts of the input were read."""
    if notes and as_json:
        click.echo(json_line({"notes": notes}), err=True)
    elif notes:
        for remark in notes:
            note(f"note: {remark}")


def _warn(unknown: tuple[UnknownKey, ...], as_json: bool) -> None:
    """Name the keys of the input that no field takes, on stderr."""
    if unknown and as_json:
        keys = [{"path": key.path, "meant": key.meant} for key in unknown]
        click.echo(json_line({"unknown_keys": keys}), err=True)
    elif unknown:
        for key in unknown:
            note(f"warning: {key}")
