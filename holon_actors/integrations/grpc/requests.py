"""The fields that the request of a flow has, and how they become its input.

A request usually has one field for each parameter of the flow's first function. A *setting* is a
keyword-only parameter with a default, and the other parameters are the flow's *inputs*.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.inputs import NO_INPUT, Parameters
from holon_actors.flows.signatures.schema import input_schema
from holon_actors.flows.signatures.shape import entry_of
from holon_actors.serving import ServedFlow

WHOLE = "value"  # the field for an input that has no name


@dataclass(frozen=True, slots=True)
class RequestFields:
    """The fields of a request, in the order of their numbers.

    Settings (keyword-only parameters with a default) have a field too: a parameter that gets a
    default later keeps its number. A flow with `*args` or `**kwargs` has one field `value`, which
    takes its whole input.
    """

    # JSON Schemas by name. That of a parameter with a default has the key "default".
    schemas: Mapping[str, Any]
    required: frozenset[str]
    parameters: Parameters | None  # None if the flow starts with a combinator
    # True if the input is a dict of the fields. False if it is the value of the only field.
    is_named: bool

    @classmethod
    def of(cls, served: ServedFlow) -> RequestFields:
        """Return the fields for a flow."""
        # The input of a `batch` flow is not described by the type of its items. It stays a `Value`
        # (any JSON), because clients that were generated for it expect that.
        body = entry_of(served.flow, batch_items=False).body
        schema = input_schema(served.flow, batch_items=False) or {}
        if not isinstance(body, FunctionBody):
            return cls({WHOLE: schema}, frozenset({WHOLE}), None, is_named=False)
        parameters = body.contract.parameters
        defaults = body.contract.defaults
        if takes_whole_input(parameters):
            return cls({WHOLE: {}}, frozenset({WHOLE}), parameters, is_named=False)
        is_named = parameters.shape != "one"
        schemas = schema.get("properties", {}) if is_named else {parameters.inputs[0]: schema}
        with_defaults = dict(schemas)
        for name in schemas.keys() & defaults.keys():
            with_defaults[name] = {**schemas[name], "default": defaults[name]}
        return cls(with_defaults, parameters.required, parameters, is_named)

    @property
    def unsettable(self) -> list[str]:
        """The settings of a flow without inputs."""
        settings = () if self.parameters is None or self.schemas else self.parameters.settings
        return sorted(name for name in settings if name.isascii())

    def input_of(self, values: dict[str, Any], *, is_kept: bool) -> Any:
        """Return the flow's input. Fields that were left out are not in `values`.

        `is_kept` says that the call has an idempotency key. Its input then has the same form as
        over HTTP.
        """
        if not self.is_named:
            return next(iter(values.values()), NO_INPUT)
        assert self.parameters is not None
        if values and not is_kept and tuple(values) == self.parameters.positional:
            return list(values.values())  # A list is bound faster than a dict.
        return values

    def key_input_of(self, values: dict[str, Any]) -> Any:
        """Return what stands for an input under an idempotency key. An only parameter that was left
        out is the same as its default.
        """
        if self.is_named:
            return values
        ((name, schema),) = self.schemas.items()
        return values.get(name, schema.get("default"))


def takes_whole_input(parameters: Parameters) -> bool:
    """Return whether the request for a function has the one field `WHOLE`."""
    return parameters.takes_rest or parameters.takes_any_keyword
