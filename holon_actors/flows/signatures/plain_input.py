"""Turns `Args` and `NO_INPUT` into the simplest input that makes the same call of a flow.

Both are resolved as soon as the flow is known. So a call has one form, whichever way it was
written: for validation, in a store, in digests and as the key of a cache.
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


_TO_ALL_PARTS = frozenset({"fallback", "parallel", "race", "when"})  # each gets the whole input
_BY_VALUE = frozenset({"loop"})  # its parts get one value, which it takes from the input


def plain_input(flow: Flow[Any, Any], given: Any) -> Any:
    """Return an input as a plain value where one can express the call. Otherwise `Args` becomes
    `CallArguments`, and `NO_INPUT` stays. No type is checked.

    Raises:
        FlowInputError: the arguments do not match the parameters.
    """
    if given is NO_INPUT:
        return given if any(_has_other_default(body) for _, body in _receivers(flow)) else None
    if type(given) is not Args:
        return given
    receivers = [(label, body.parameters) for label, body in _receivers(flow)]
    if not receivers:
        return single(given, flow.label) if given.args or given.kwargs else None
    calls = [(*receiver, bind_input(*receiver, given)) for receiver in receivers]
    for form in _forms_of(given, receivers[0][1]):
        if all(_binds_as(form, *each) for each in calls):
            return form
    return CallArguments(given.args, given.kwargs)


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
        yield from (each for each in values[:1] if type(each) not in (*CALLS, NamedInput))
    yield named if call.kwargs else list(call.args)


def _binds_as(form: Any, label: str, parameters: Parameters, call: CallArguments) -> bool:
    try:
        bound = bind_input(label, parameters, form)
    except FlowInputError:
        return False
    if not parameters.positional_only.isdisjoint(call.kwargs):  # which go to `**kwargs`
        return False
    (named, rest), (wanted, more) = by_parameter(parameters, bound), by_parameter(parameters, call)
    is_same = named.keys() == wanted.keys() and all(named[n] is wanted[n] for n in wanted)
    return is_same and len(rest) == len(more) and all(map(is_, rest, more))
