"""Makes the input of a flow from the values of `--input`, which may be several `NAME=VALUE`.

A name is that of a parameter. If the flow has only one parameter, which takes an object, it can
also be that of a field. A value is JSON or text, whichever the type accepts; JSON is tried first.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any

from holon_actors.cli.errors import InputRejected
from holon_actors.cli.formats import Document
from holon_actors.cli.input.arguments import FlowInput, inline_document
from holon_actors.cli.input.documents import is_file
from holon_actors.cli.output.reporting import shortened
from holon_actors.flows import FlowInputError
from holon_actors.flows.json_input import FittedInput

__all__ = ["read_values"]

_NAMED = re.compile(r"([^\W\d]\w*)=(.*)", re.DOTALL)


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
        return flow_input.types.fit(_named_input(flow_input, sources)), ()
    fitted, notes = flow_input.read(last)
    if len(sources) > 1:
        notes = (*notes, f"only the last --input is used: {shortened(last)!r}")
    return fitted, notes


def _is_named(source: str, flow_input: FlowInput) -> bool:
    found = _NAMED.fullmatch(source)
    # Base64 may end with one or two `=`.
    return found is not None and (
        found[2] not in ("", "=") or found[1] in flow_input.parameters.names
    )


def _named_input(flow_input: FlowInput, sources: Sequence[str]) -> Any:
    given: dict[str, Document] = {}
    for source in sources:
        found = _NAMED.fullmatch(source)
        if found is None:
            raise InputRejected(
                f"input {shortened(source)!r}", "not NAME=VALUE, but the last --input is"
            )
        name, text = found.groups()
        if name in given:
            raise InputRejected(f"input {name!r}", "specified twice")
        read = inline_document(text, f"input {name!r}", exact=flow_input.types.exact)
        given[name] = read or Document(text)

    alone = _is_alone(given, flow_input)
    values = {name: document.value for name, document in given.items()}
    others = {name: document.other for name, document in given.items() if document.other}
    while error := flow_input.misfit(next(iter(values.values())) if alone else values):
        refused = others.keys() if alone else others.keys() & _refused_names(error)
        if not refused:
            break
        for name in tuple(refused):
            values[name] = others.pop(name).value
    return next(iter(values.values())) if alone else values


def _is_alone(given: Mapping[str, Any], flow_input: FlowInput) -> bool:
    """Return whether the value of the only name is the input itself, and no object of all values.

    Raises InputRejected for an unknown name.
    """
    parameters = flow_input.parameters
    known, others = set(parameters.names), parameters.takes_any_keyword
    if parameters.shape != "many":
        known = set(parameters.inputs)
        if given.keys() == known:
            return True
        fields, others = _fields_of(flow_input.flow.input_schema())
        known = fields or known
    unknown = [name for name in given if name not in known and not others]
    if unknown:
        reason = f"the flow takes {', '.join(sorted(known)) or 'no input'}"
        text = "; to pass text that contains =, write it as a JSON string"
        raise InputRejected(f"input {unknown[0]!r}", f"no such parameter: {reason}{text}")
    return False


def _fields_of(schema: Mapping[str, Any]) -> tuple[set[str], bool]:
    """Return the fields of the object that a JSON Schema describes, and whether it may have others.

    Both are empty if it describes no object.
    """
    definitions = schema.get("$defs", {})
    for each in (schema, *schema.get("anyOf", ())):
        part = definitions.get(each.get("$ref", "").rpartition("/")[2], each)
        if part.get("type") == "object":
            return set(part.get("properties", ())), bool(part.get("additionalProperties"))
    return set(), False


def _refused_names(error: FlowInputError) -> set[str]:
    """Return the parameter that was refused, and the steps to what was wrong within it."""
    details: Any = getattr(error.__cause__, "errors", None)
    steps = [] if details is None else [step for each in details() for step in each["loc"]]
    return {str(name) for name in (error.parameter, *steps)}
