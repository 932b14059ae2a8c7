"""Rejects the parameters that another web framework would have filled, before a flow is served.

A *marker* is an object such as FastAPI's `Depends(require_admin)`, as the default of a parameter or
in its `Annotated`. Holon does not act on it. So the guard would never run, and a caller could send
the value that was meant to come from the server or from a header.

`Query`, `Path`, `Body`, `Form` and `File` pass, as their values do come from the request.
"""

from collections.abc import Iterator
from typing import Any, get_args

from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.combinators.basic import identity
from holon_actors.flows.requirements import stages_of

_NEEDS = 'needs(...) with a @resource(scope="call"), or authenticate= and current_call().caller'
_HEADERS = "current_call().headers"
_COOKIES = "current_call().cookies"
# Holon's equivalent of each marker, by the package and the name of the marker's class.
_EQUIVALENTS = {
    ("fastapi", "Depends"): _NEEDS,  # `Security` is a subclass.
    ("fastapi", "Header"): _HEADERS,
    ("fastapi", "Cookie"): _COOKIES,
    ("ninja", "Header"): _HEADERS,
    ("ninja", "Cookie"): _COOKIES,
    ("litestar", "DependencyKwarg"): _NEEDS,
    ("litestar", "HeaderParameter"): _HEADERS,
    ("litestar", "CookieParameter"): _COOKIES,
}
# These stages pass their input on to the next one.
_PASSING = frozenset({"tap", "validate", "filter", "sleep"})


def reject_foreign_markers(flow: Flow[Any, Any]) -> None:
    """Raise `ConfigError` if a function of a flow has a marker.

    The exception is a parameter of a later stage that the stage before it fills. No caller can send
    that value, so the function can be shared with the other framework.
    """
    receivers = set(_input_receivers(flow))
    for stage in stages_of(flow):
        body = stage.body
        if not isinstance(body, FunctionBody):
            continue
        filled = {*body.parameters.required, *body.parameters.inputs[:1]}
        for name, marker, equivalent in _markers_of(body):
            if stage in receivers or name not in filled:
                raise ConfigError(
                    f"flow {stage.meta.name!r}: parameter {name!r} has"
                    f" {type(marker).__name__}(...), which Holon does not act on; use {equivalent}"
                )


def _input_receivers(flow: Flow[Any, Any]) -> Iterator[Flow[Any, Any]]:
    """Yield a flow, and those within it that get its input or an item of that."""
    yield flow
    is_sequence = flow.body.kind in ("pipe", "on_error", "split")
    for part in flow.body.parts:
        yield from _input_receivers(part.flow)
        passes_input = part.flow.body.kind in _PASSING or part.flow.body is identity.body
        if is_sequence and not passes_input:
            return


def _markers_of(body: FunctionBody) -> Iterator[tuple[str, object, str]]:
    """Yield the parameter, the marker and Holon's equivalent, for each marker of a function."""
    contract = body.contract
    candidates = [*contract.defaults.items(), *contract.field_defaults.items()]
    for name, hint in contract.hints.items():
        if name != "return":
            candidates += [(name, argument) for argument in _arguments_in(hint)]
    for name, candidate in candidates:
        equivalent = _equivalent_of(candidate)
        if equivalent is not None:
            yield name, candidate, equivalent


def _arguments_in(hint: Any) -> Iterator[Any]:
    """Yield the arguments of a hint at any depth. They include the metadata of `Annotated`."""
    for argument in get_args(hint):
        yield argument
        yield from _arguments_in(argument)


def _equivalent_of(value: Any) -> str | None:
    """Return what to use in place of a marker, or None if the value is no marker."""
    for cls in type(value).__mro__:
        key = cls.__module__.partition(".")[0], cls.__name__
        if key in _EQUIVALENTS:
            return _EQUIVALENTS[key]
        # Litestar also has one class for queries, headers and cookies.
        if key == ("litestar", "ParameterKwarg") and (value.header or value.cookie):
            return _HEADERS if value.header else _COOKIES
    return None
