"""Turns `Args` and `NO_INPUT` into the simplest input that makes the same call of a flow.

Both are resolved as soon as the flow is known. So a call has one form, whichever way it was
written: for validation, in a store, in digests and as the key of a cache.

For example, `Args(1, 2)` becomes `[1, 2]` for a function with two parameters, and `Args(x=1)`
becomes `1` for a function whose only parameter is `x`. `NO_INPUT` stands for a call without an
input. `CallArguments` are arguments that are passed on as they are.
"""

from __future__ import annotations

from collections.abc import Iterator
from operator import is_
from typing import TYPE_CHECKING, Any

from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.errors import FlowInputError
from holon_actors.flows.inputs import (
    CALLS,
    NO_INPUT,
    Args,
    CallArguments,
    NamedInput,
    Parameters,
    bind_input,
    by_parameter,
    single,
)

if TYPE_CHECKING:
    from holon_actors.flows.flow import Flow


# These combinators pass the whole input to each of their parts.
_TO_ALL_PARTS = frozenset({"fallback", "parallel", "race", "when"})
# These combinators take one value from the input, and pass only that to their parts.
_BY_VALUE = frozenset({"loop"})


def plain_input(flow: Flow[Any, Any], value: Any) -> Any:
    """Return an input as a plain value where one can express the call. Otherwise `Args` becomes
    `CallArguments`, and `NO_INPUT` stays. No type is checked.

    Raises:
        FlowInputError: the arguments do not match the parameters.
    """
    if value is NO_INPUT:
        return value if any(_has_other_default(body) for _, body in _receivers(flow)) else None
    if type(value) is not Args:
        return value
    receivers = [(label, body.parameters) for label, body in _receivers(flow)]
    if not receivers:
        return single(value, flow.label) if value.args or value.kwargs else None
    calls = [(*receiver, bind_input(*receiver, value)) for receiver in receivers]
    _, first_parameters = receivers[0]
    for form in _forms_of(value, first_parameters):
        if all(_binds_as(form, *call) for call in calls):
            return form
    return CallArguments(value.args, value.kwargs)


def _receivers(flow: Flow[Any, Any]) -> Iterator[tuple[str, FunctionBody]]:
    """Yield the functions that may be called with the whole input, and their labels."""
    body = flow.body
    if isinstance(body, FunctionBody):
        yield flow.label, body
    elif body.kind in _TO_ALL_PARTS:
        for part in body.parts:
            yield from _receivers(part.flow)
    elif body.one_call is not None:
        yield from _receivers(body.one_call)
    elif body.entry is not None and body.kind not in _BY_VALUE:
        yield from _receivers(body.parts[body.entry].flow)


def _has_other_default(body: FunctionBody) -> bool:
    """Return whether a call without input differs from one with None."""
    parameters = body.parameters
    if parameters.required or parameters.shape == "none":
        return False
    return not parameters.positional or body.contract.defaults[parameters.positional[0]] is not None


def _forms_of(call: Args, parameters: Parameters) -> Iterator[Any]:
    """Yield the plain inputs that may make the same call."""
    named, rest = by_parameter(parameters, CallArguments(call.args, call.kwargs))
    values = [*named.values(), *rest]
    if not values:
        yield None
    if len(call.args) == 1 or parameters.shape == "one":
        yield from (value for value in values[:1] if type(value) not in (*CALLS, NamedInput))
    if call.kwargs:
        yield named
    else:
        yield list(call.args)


def _binds_as(form: Any, label: str, parameters: Parameters, call: CallArguments) -> bool:
    """Return whether the plain input `form` gives a function the very arguments of `call`."""
    try:
        bound = bind_input(label, parameters, form)
    except FlowInputError:
        return False
    # A keyword with the name of a positional-only parameter goes to `**kwargs`. No plain input can
    # express that.
    if not parameters.positional_only.isdisjoint(call.kwargs):
        return False
    named, rest = by_parameter(parameters, bound)
    expected_named, expected_rest = by_parameter(parameters, call)
    if named.keys() != expected_named.keys() or len(rest) != len(expected_rest):
        return False
    has_same_named = all(named[name] is expected_named[name] for name in named)
    return has_same_named and all(map(is_, rest, expected_rest))
