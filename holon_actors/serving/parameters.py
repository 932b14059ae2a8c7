"""Matches a call's input to the parameters of a served flow.

A server uses this to choose among the versions of a flow, and to describe a flow's parameters as
JSON. A client reads that description to turn `Args` into a value that a request can hold.
"""

from collections.abc import Mapping
from contextlib import suppress
from typing import Any

from holon_actors.flows import Flow
from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.errors import FlowInputError
from holon_actors.flows.inputs import NO_INPUT, Args, Parameters, bind_input, by_parameter
from holon_actors.flows.signatures.shape import entry_of


def entry_parameters(flow: Flow[Any, Any]) -> Parameters | None:
    """Return the parameters of the function that gets a flow's whole input, if there is one."""
    body = entry_of(flow).body
    return body.parameters if isinstance(body, FunctionBody) else None


def entry_hints(flow: Flow[Any, Any]) -> list[Any] | None:
    """Return the type hints of `entry_parameters`, if they are known."""
    body = entry_of(flow).body
    if isinstance(body, FunctionBody):
        with suppress(Exception):  # an annotation is any expression
            return [body.contract.hints.get(name, Any) for name in body.parameters.inputs]
    return None


def match_of(parameters: Parameters | None, data: Any) -> int:
    """Return how well the parameters of one version of a flow fit an input. Types are not checked.

    - 0: The version rejects the input.
    - 1: It ignores the input, or needs one and gets none.
    - 2: It takes the input, or its parameters are unknown.
    - 3: It has a parameter for each member of the input. This is better than 2, because a single
      parameter takes any value, even a dict that is meant for the parameters of another version.
    """
    if parameters is None:
        return 2
    try:
        bind_input("", parameters, data)
    except FlowInputError:
        return 0
    if data is NO_INPUT or data is None or type(data) is Args:
        return 1 if data is NO_INPUT and parameters.required else 2
    if parameters.shape == "many" and isinstance(data, Mapping | list | tuple):
        return 3
    return 1 if parameters.shape == "none" else 2


def parameters_as_list(parameters: Parameters) -> list[Any]:
    """Return parameters as JSON values."""
    return [
        list(parameters.positional),
        sorted(parameters.required),
        sorted(parameters.positional_only),
        sorted(parameters.keyword_only),
        parameters.rest,
        parameters.keywords,
    ]


def parameters_from_list(described: Any) -> Parameters | None:
    """Return the parameters that a server has described, or None for any other value."""
    match described:
        # `rest` and `more` are the names of the `*args` and `**kwargs` parameters.
        case [list(names), list(required), list(positional_only), list(keyword_only), rest, more]:
            return Parameters(
                tuple(map(str, names)),
                frozenset(map(str, required)),
                frozenset(map(str, positional_only)),
                frozenset(map(str, keyword_only)),
                None if rest is None else str(rest),
                None if more is None else str(more),
            )
        case _:
            return None


def arguments_for(flow: str, parameters: Parameters, call: Args) -> dict[str, Any] | list[Any]:
    """Return the arguments of a call by name, or as a list if some are for `*args`. Raises
    `FlowInputError` if they do not match, or if neither form can hold them.
    """
    named, rest = by_parameter(parameters, bind_input(flow, parameters, call))
    if not call.kwargs:
        return list(call.args) if rest else named
    if rest or not parameters.positional_only.isdisjoint(call.kwargs):
        reason = "a request has its arguments either by position or by name, and these need both"
        raise FlowInputError(flow, None, reason)
    return named


def unlisted(parameters: Parameters, name: str) -> str:
    """Return why a request cannot hold an argument, and what to do about it."""
    # The settings of a flow are its keyword-only parameters that have a default.
    if name not in parameters.settings:
        return "is not in the server's schema"
    return (
        "is keyword-only and not in the server's schema; remove the * before it, or serve the flow"
        " over HTTP with a route, as in @flow(http='POST /path')"
    )


def only_argument(flow: str, call: Args) -> Any:
    """Return the input for a flow whose parameters the server does not name. The values of `call`
    are JSON values. Raises `FlowInputError` unless the call has just one argument, which is
    positional and neither a list nor a dict. Only that means the same whatever the parameters are.
    """
    if call.kwargs or len(call.args) != 1 or isinstance(call.args[0], list | dict):
        reason = "the server's schema does not name its parameters; pass its input without Args"
        raise FlowInputError(flow, None, reason)
    return call.args[0]
