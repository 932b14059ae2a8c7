"""Makes the input of a flow from the values of `--input`, which may be several `NAME=VALUE`.

`flows.named_texts` has the rules for those.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats import Format, too_large
from holon_actors.cli.input.arguments import FlowInput, data_of, inline_document
from holon_actors.cli.input.documents import is_file
from holon_actors.cli.output.reporting import shortened
from holon_actors.flows import FlowInputError
from holon_actors.flows.inputs import NO_INPUT
from holon_actors.flows.json_input import FittedInput
from holon_actors.flows.named_texts import PADDING, read_named_texts

__all__ = ["UntypedInput", "read_untyped", "read_values"]

_NAMED = re.compile(r"([^\W\d]\w*)=(.*)", re.DOTALL)
_BASE64 = re.compile(r"(?:[A-Za-z\d]{4})*(?:[A-Za-z\d]{2}==|[A-Za-z\d]{3}=)", re.ASCII)


@dataclass(frozen=True)
class UntypedInput:
    """The input of a flow of which only the name is known."""

    value: Any
    is_named: bool = False  # `value` is a dict for `read_named_texts`


def read_values(
    flow_input: FlowInput, sources: Sequence[str]
) -> tuple[FittedInput, tuple[str, ...]]:
    """Return the input, and notes on what could be read in two ways. Values that do not fit are in
    it, too: the flow refuses them.

    Raises the errors of `FlowInput.read`, and InputRejected for a name that is unknown or comes
    twice.
    """
    last = sources[-1]
    if _is_named(last, flow_input) and not is_file(last):
        try:
            return read_named_texts(flow_input.flow, _texts_by_name(sources)), ()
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
    last, notes = sources[-1], _note_on_unused(sources)
    if last == "-" or is_file(last):
        return UntypedInput(data_of(last, limit, form)), notes
    if len(last) > limit:
        raise too_large("inline input", limit)
    named = _NAMED.fullmatch(last)
    if named is None:
        return UntypedInput(data_of(last, limit, form)), notes
    if len(sources) == 1 and _BASE64.fullmatch(last):
        # As a named value, base64 would not reach a flow on a worker or node of 0.2.0.
        hint = f"""to set a parameter, write {shortened(named[1])}='"{named[2]}"'"""
        return UntypedInput(last), (f"{shortened(last)!r} is read as text; {hint}",)
    return UntypedInput(_texts_by_name(sources), is_named=True), ()


def _note_on_unused(sources: Sequence[str]) -> tuple[str, ...]:
    if len(sources) == 1:
        return ()
    return (f"only the last --input is used: {shortened(sources[-1])!r}",)


def _is_named(source: str, flow_input: FlowInput) -> bool:
    found = _NAMED.fullmatch(source)
    return found is not None and (
        found[2] not in PADDING or found[1] in flow_input.parameters.names
    )


def _texts_by_name(sources: Sequence[str]) -> dict[str, str]:
    texts: dict[str, str] = {}
    for source in sources:
        found = _NAMED.fullmatch(source)
        if found is None:
            raise InputRejected(
                f"input {shortened(source)!r}", "not NAME=VALUE, but the last --input is"
            )
        name, text = found.groups()
        if name in texts:
            raise InputRejected(f"input {name!r}", "specified twice")
        inline_document(text, f"input {name!r}", exact=True)  # rejects malformed JSON
        texts[name] = text
    return texts
