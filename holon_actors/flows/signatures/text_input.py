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


# Padded base64 looks like a pair: "aGk=" splits into the name "aGk" and the value "", and "aA=="
# into "aA" and "=". A single pair with such a value may therefore be one plain string.
PADDING = ("", "=")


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
    # A number or a boolean that the flow rejects is tried again as the string that was typed.
    while True:
        candidate = next(iter(values.values())) if is_alone else values
        try:
            fitted = types.fit(candidate)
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
        plain = without_marks(value)  # This also rejects a number that is too large.
    except ValueError, RecursionError:
        return text
    return value if exact else plain


def _reject_constant(name: str) -> Any:
    raise ValueError(f"{name} is not JSON")


def _is_alone(flow: Flow[Any, Any], names: Collection[str]) -> bool:
    """Return whether the only value is the input itself, and not an entry of a dict of values.

    Raises `FlowInputError` for an unknown name.
    """
    parameters = parameters_of(flow.signature)
    valid_names = set(parameters.names)
    takes_others = parameters.takes_any_keyword
    if parameters.shape != "many":
        valid_names = set(parameters.inputs)
        if set(names) == valid_names:
            return True
        fields, takes_others = _fields_of(flow.input_schema())
        valid_names = fields or valid_names
    unknown = [name for name in names if name not in valid_names and not takes_others]
    if unknown:
        reason = (
            f"no such parameter: the flow takes {', '.join(sorted(valid_names)) or 'no input'};"
            " to pass text that contains =, write it as a JSON string"
        )
        raise FlowInputError(flow.label, unknown[0], reason)
    return False


def _fields_of(schema: Mapping[str, Any]) -> tuple[set[str], bool]:
    """Return the fields of the object that a JSON Schema describes, and whether it may have others.

    If it describes no object, the result is an empty set and False.
    """
    definitions = schema.get("$defs", {})
    for choice in (schema, *schema.get("anyOf", ())):
        reference = choice.get("$ref", "").rsplit("/", 1)[-1]
        part = definitions.get(reference, choice)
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
        names = {str(error.parameter)}
        if details is not None:
            for detail in details():
                names.update(map(str, detail["loc"]))
        return names
    except Exception:  # noqa: BLE001  # The user's validator has failed, which the run will report.
        return set()
    return None
