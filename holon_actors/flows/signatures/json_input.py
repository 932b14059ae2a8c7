"""Converts JSON input to the types of a flow, before an engine coerces it.

`InputTypes.fit` gives a `Decimal` all digits of its number and bytes their content, and finds the
keys that no field takes. Invalid values are left for `coerce_input` to reject.

To *coerce* an input is to validate it and convert it by the flow's type hints. A *core schema* is
the nested dicts into which pydantic translates a type hint. A *struct* is a type with named fields,
such as a model.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from difflib import get_close_matches
from typing import TYPE_CHECKING, Any

from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.combinators.branching import ParallelBody
from holon_actors.flows.combinators.items import FilterBody, MapBody
from holon_actors.flows.signatures.shape import entry_of
from holon_actors.typed_values.builtin_hints import find_builtin_schema
from holon_actors.typed_values.hint_checks import adapter_of
from holon_actors.typed_values.json_fitting import MISFIT, Fitting, Path
from holon_actors.typed_values.json_structs import ANY, STRUCTS, struct_of
from holon_actors.typed_values.json_values import without_marks
from holon_actors.util.values.core_schemas import schemas_in

if TYPE_CHECKING:
    from holon_actors.flows.flow import Flow
    from holon_actors.flows.inputs import Parameters

_EXACT = frozenset({"decimal", "bytes"})


@dataclass(frozen=True, slots=True)
class UnknownKey:
    """A key of the input that no field takes."""

    path: str  # For example "$.lines[0].quantitty".
    meant: str | None  # The field that was probably meant.
    kept: bool = False  # True if a `TypedDict` passes the key on to the flow.

    def __str__(self) -> str:
        hint = f"; did you mean {self.meant!r}?" if self.meant else ""
        effect = "is not validated" if self.kept else "is ignored"
        return f"the input's {self.path} {effect}, because no field has this name{hint}"


# This class is not frozen, because each call makes one, and a frozen one takes longer to make.
@dataclass(slots=True)
class FittedInput:
    """A JSON value as the flow needs it."""

    value: Any
    unknown_keys: tuple[UnknownKey, ...] = ()


class InputTypes:
    """The types of a flow's input, as one core schema. With `by_name`, those of a `NamedInput`.

    `exact` is True if the input has a `Decimal` or bytes. Only then may the values for `fit`
    contain a `JsonFloat` or a string that stands for bytes (see `json_values`).
    """

    def __init__(self, flow: Flow[Any, Any], *, by_name: bool = False) -> None:
        body = entry_of(flow).body
        if by_name and isinstance(body, FunctionBody):
            self.schema = _schema_of_parameters(body.parameters, body.contract.hints)
        else:
            self.schema = _schema_of_input(flow)
        kinds = {schema["type"] for schema in schemas_in(self.schema)}
        self.exact = not kinds.isdisjoint(_EXACT)
        # Without such types and without structs, `fit` would change and find nothing.
        self._matters = self.exact or not kinds.isdisjoint(STRUCTS)

    def field_names(self) -> set[str]:
        """Return the keys that any class or function in the input declares."""
        structs = (schema for schema in schemas_in(self.schema) if schema["type"] in STRUCTS)
        return {key for schema in structs for key in struct_of(schema, {}).fields}

    def fit(self, value: Any) -> FittedInput:
        """Return a JSON value as input of the flow, with the keys that no field takes. Those
        that a `TypedDict` keeps are listed only if they look like a misspelled field.
        """
        if not self._matters:
            return FittedInput(value)
        fitting = Fitting(exact=self.exact)
        try:
            fitted = fitting.fit(self.schema, value)
            if fitted is MISFIT:
                return FittedInput(without_marks(value))
        except RecursionError:  # pydantic will reject a typed value that is nested this deeply.
            return FittedInput(value)
        keys = (_unknown_key(*entry) for entry in fitting.unknown)
        return FittedInput(fitted, tuple(key for key in keys if key.meant or not key.kept))


def _unknown_key(path: Path, key: str, unused_fields: tuple[str, ...], is_kept: bool) -> UnknownKey:
    """Describe an entry of `Fitting.unknown`, with the unused field that its key resembles most."""
    text = f".{key}"
    while path:
        path, step = path
        step_text = f"[{step}]" if isinstance(step, int) else f".{step}"
        text = step_text + text
    names = {_simple(name): name for name in unused_fields}
    close = get_close_matches(_simple(key), names, n=1)
    meant = names[close[0]] if close else None
    return UnknownKey(f"${text}", meant, is_kept)


def _simple(name: str) -> str:
    return name.lower().replace("-", "").replace("_", "")


def _schema_of_input(flow: Flow[Any, Any]) -> Mapping[str, Any]:
    """Return a core schema for the input, as the rule in `inputs` binds it."""
    body = entry_of(flow).body
    if isinstance(body, MapBody | FilterBody):
        return {"type": "list", "items_schema": _schema_of_input(body.parts[0].flow)}
    if isinstance(body, ParallelBody):
        branches = [_schema_of_input(branch) for branch in body.branches]
        choices = [branch for branch in branches if branch is not ANY]
        return {"type": "every", "choices": choices} if choices else ANY
    if not isinstance(body, FunctionBody) or body.parameters.shape == "none":
        return ANY
    hints = body.contract.hints
    if body.parameters.shape == "one":
        return _schema_of(hints.get(body.parameters.inputs[0], Any))
    return _schema_of_parameters(body.parameters, hints)


def _schema_of_parameters(parameters: Parameters, hints: Mapping[str, Any]) -> Mapping[str, Any]:
    """Return a union: a list of the positional arguments, a dict of all, or the first argument."""
    schemas = {name: _schema_of(hints.get(name, Any)) for name in parameters.names}
    rest = [] if parameters.rest is None else [_schema_of(hints.get(parameters.rest, Any))]
    in_order = [schemas[name] for name in parameters.positional] + rest
    keyword_hint = Any if parameters.keywords is None else hints.get(parameters.keywords, Any)
    fields = {name: {"schema": schema, "required": False} for name, schema in schemas.items()}
    by_name = {
        "type": "typed-dict",
        "fields": fields,
        "extra_behavior": "allow",  # the input rule rejects names that are no parameters
        "extras_schema": _schema_of(keyword_hint),
    }
    by_position: dict[str, Any] = {"type": "tuple", "items_schema": in_order}
    if rest:
        by_position["variadic_item_index"] = len(in_order) - 1
    return {"type": "input", "list": by_position, "dict": by_name, "other": (in_order or [ANY])[0]}


def _schema_of(hint: Any) -> Mapping[str, Any]:
    if hint is Any or hint is object:
        return ANY
    schema = find_builtin_schema(hint)
    if schema is not None:
        return schema
    adapter = adapter_of(hint, any_class=True)
    return ANY if adapter is None else adapter.core_schema
