"""Masks the secrets in an input that a flow has not validated, so that it can be shown."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from holon_actors.flows.errors import FlowInputError
from holon_actors.flows.inputs import (
    NO_INPUT,
    Args,
    CallArguments,
    NamedInput,
    bind_input,
    by_parameter,
    parameters_of,
)
from holon_actors.flows.json_input import InputTypes
from holon_actors.flows.schema import ExternalInput
from holon_actors.util.secret_types import MASK, SecretType, secret_type

if TYPE_CHECKING:
    from holon_actors.flows.flow import Flow


_ITEM_FLOW = "_secret_item_flow"


def takes_secrets(flow: Flow[Any, Any]) -> bool:
    """Return whether the input of a flow has a secret at any depth."""
    return _secrets_of(flow, by_name=False) is not None


def masked_input(flow: Flow[Any, Any], value: Any) -> Any:
    """Return an input with a mask for each part that may be a secret."""
    if _ITEM_FLOW in flow.__dict__:
        return masked_items(flow, value.inputs)
    if type(value) is ExternalInput:
        value = value.value
    if type(value) is Args:
        return _masked_call(flow, value)
    if value is NO_INPUT:
        return None
    if type(value) is CallArguments:
        return value  # validation has made it, or Python code that has the secrets' own classes
    secrets = _secrets_of(flow, by_name=type(value) is NamedInput)
    return value if secrets is None else secrets.masked(value)


def _masked_call(flow: Flow[Any, Any], call: Args) -> Any:
    """Arguments that do not match the parameters are all masked: any may be meant for a secret."""
    secrets = _secrets_of(flow, by_name=True)
    if secrets is None:
        return call
    parameters = parameters_of(flow.signature)
    try:
        named, rest = by_parameter(parameters, bind_input(flow.label, parameters, call))
    except FlowInputError:
        return MASK
    return MASK if rest else secrets.masked(named)


def note_item_flow(whole: Flow[Any, Any], item_flow: Flow[Any, Any]) -> Flow[Any, Any]:
    """Record that a flow validates and runs another one on each of its `value.inputs`."""
    if takes_secrets(item_flow):
        whole.__dict__[_ITEM_FLOW] = item_flow
    return whole


def masked_items(whole: Flow[Any, Any], inputs: Sequence[Any]) -> Sequence[Any]:
    """Return the inputs of a flow of `note_item_flow` without their secrets."""
    item_flow = whole.__dict__.get(_ITEM_FLOW)
    return inputs if item_flow is None else [masked_input(item_flow, each) for each in inputs]


def _secrets_of(flow: Flow[Any, Any], *, by_name: bool) -> SecretType | None:
    known: dict[bool, SecretType | None] = flow.__dict__.setdefault("_secret_types", {})
    if by_name not in known:
        known[by_name] = secret_type(InputTypes(flow, by_name=by_name).schema)
    return known[by_name]
