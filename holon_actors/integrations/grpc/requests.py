"""The fields that the request of a flow has, and how they become its input."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from holon_actors.flows.inputs import Parameters
from holon_actors.flows.schema import input_schema
from holon_actors.flows.shape import entry_of
from holon_actors.serving import ServedFlow

__all__ = ["RequestFields"]


@dataclass(frozen=True, slots=True)
class RequestFields:
    """The fields of a request, in the order of their numbers.

    Settings (keyword-only parameters with a default) have a field too: a parameter that gets a
    default later keeps its number. A flow with `*args` or `**kwargs` has one field `value`, which
    takes its whole input.
    """

    schemas: Mapping[str, Any]  # JSON Schemas by name. Parameters with a default have "default"
    required: frozenset[str]
    is_named: bool  # the input is a dict of the fields, else the value of the only one
    is_ordered: bool = False  # a list of all fields would do as well
    unsettable: tuple[str, ...] = ()  # the settings of a flow without inputs

    @classmethod
    def of(cls, served: ServedFlow) -> RequestFields:
        """Return the fields for a flow."""
        # A batch takes any `Value`, as the clients that were generated for it expect.
        body: Any = entry_of(served.flow, batch_items=False).body
        parameters: Parameters | None = getattr(body, "parameters", None)
        schema = input_schema(served.flow, batch_items=False) or {}
        if parameters is None:  # the flow begins with a composition
            return cls({"value": schema}, frozenset({"value"}), is_named=False)
        if parameters.shape == "none":
            settings = tuple(sorted(name for name in parameters.settings if name.isascii()))
            return cls({}, frozenset(), is_named=True, unsettable=settings)
        is_open = parameters.takes_rest or parameters.takes_any_keyword
        if parameters.shape == "one":
            schemas = {parameters.inputs[0]: schema}
        elif is_open or not schema.get("properties"):
            return cls({"value": {}}, frozenset({"value"}), is_named=False)
        else:
            schemas = schema["properties"]
        defaults = body.contract.defaults
        with_defaults = {
            name: {**each, "default": defaults[name]} if name in defaults else each
            for name, each in schemas.items()
        }
        required = frozenset(schemas.keys() - defaults.keys())
        is_named = parameters.shape == "many"
        is_ordered = is_named and tuple(schemas) == parameters.positional
        return cls(with_defaults, required, is_named, is_ordered)

    def input_of(self, values: dict[str, Any], *, is_kept: bool) -> Any:
        """Return the input of the flow. Fields that were left out are not in `values`. An input
        that `is_kept` with an idempotency key looks as it does over HTTP.
        """
        if self.is_ordered and not is_kept and len(values) == len(self.schemas):
            return list(values.values())  # is bound faster
        if self.is_named:
            return values
        name, schema = next(iter(self.schemas.items()))
        return values[name] if name in values else schema.get("default")
