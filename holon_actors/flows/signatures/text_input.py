"""Makes the input of a flow from the `NAME=VALUE` pairs of a command line.

A name is that of a parameter. If the flow has only one parameter, which takes an object, it can
also be that of a field. A value is JSON or a string, whichever the type accepts; JSON is tried
first. This needs the flow's types, so a command that knows only the name of the flow sends the
pairs as they were typed, and the process that has the flow reads them.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Any

from holon_actors.flows.errors import FlowInputError
from holon_actors.flows.inputs import parameters_of
from holon_actors.flows.signatures.json_input import FittedInput, InputTypes
from holon_actors.flows.signatures.schema import coerce_input
from holon_actors.typed_values.json_values import ContentError, exact_value, without_marks

if TYPE_CHECKING:
    from holon_actors.flows.flow import Flow


PADDING = ("", "=")  # what follows the first `=` of base64


def read_named_texts(flow: Flow[Any, Any], texts: Mapping[str, str]) -> FittedInput:
    """Return the input of a flow. Invalid values are left for `coerce_input` to reject.

    Raises `FlowInputError` for an unknown name.
    """
    types = InputTypes(flow)
    if len(texts) == 1:
        ((name, text),) = texts.items()
        if text in PADDING and name not in parameters_of(flow.signature).names:
            return types.fit(f"{name}={text}")

    is_alone = _is_alone(flow, texts.keys())
    values = {name: _value_of(text, exact=types.exact) for name, text in texts.items()}
    scalars = {name for name, value in values.items() if isinstance(value, int | float)}
    while True:
        try:
            fitted = types.fit(next(iter(values.values())) if is_alone else values)
        except ContentError as error:
            raise FlowInputError(flow.label, None, str(error)) from error
        rejected = _rejected_names(flow, fitted.value) if scalars else None
        if rejected is None:
            return fitted
        as_strings = set(scalars) if is_alone else scalars & rejected
        if not as_strings:
            return fitted
        values |= {name: texts[name] for name in as_strings}
        scalars -= as_strings


def _value_of(text: str, *, exact: bool) -> Any:
    """Return the value of JSON, and any other text as it is."""
    try:
        json.loads(text, parse_constant=_reject_constant)
        value = exact_value(text)
        plain = without_marks(value)  # also rejects a number that is too large
    except (ValueError, RecursionError):
        return text
    return value if exact else plain


def _reject_constant(name: str) -> Any:
    raise ValueError(f"{name} is not JSON")


def _is_alone(flow: Flow[Any, Any], names: Collection[str]) -> bool:
    """Return whether the value of the only name is the input itself, and no object of all values.

    Raises `FlowInputError` for an unknown name.
    """
    parameters = parameters_of(flow.signature)
    known, takes_others = set(parameters.names), parameters.takes_any_keyword
    if parameters.shape != "many":
        known = set(parameters.inputs)
        if set(names) == known:
            return True
        fields, takes_others = _fields_of(flow.input_schema())
        known = fields or known
    unknown = [name for name in names if name not in known and not takes_others]
    if unknown:
        reason = (
            f"no such parameter: the flow takes {', '.join(sorted(known)) or 'no input'};"
            " to pass text that contains =, write it as a JSON string"
        )
        raise FlowInputError(flow.label, unknown[0], reason)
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


def _rejected_names(flow: Flow[Any, Any], value: Any) -> set[str] | None:
    """Return the parameter that the flow rejects and the fields that are invalid within it, or None
    if the value is valid.
    """
    try:
        coerce_input(flow, value)
    except FlowInputError as error:
        details: Any = getattr(error.__cause__, "errors", None)
        steps = [] if details is None else [step for each in details() for step in each["loc"]]
        return {str(name) for name in (error.parameter, *steps)}
    except Exception:  # noqa: BLE001  # of a user's validator; the run will report it
        return set()
    return None
