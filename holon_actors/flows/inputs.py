"""The input rule: how one input value becomes the arguments of a function.

The rule is the same for engines, the command line and the stages of a pipe. A function with

- one parameter receives the input unchanged;
- several parameters receives a list or tuple as positional arguments, or a dict as keyword
  arguments; any other value becomes the first argument, if the other parameters have defaults;
- no parameters ignores the input, unless that is a dict that names one of its settings.

A parameter that receives a resource is no input, and the rule does not see it.

Keyword-only parameters with a default are settings, not inputs: they are not counted, though a dict
may contain them if there are several parameters. `*args` counts as several parameters. Built-in
functions that need at most one argument, such as `sum` and `str.split`, count as having one
parameter, and so does a callable without a readable signature.

This module does not check types; `schema` does.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass
from functools import cached_property
from inspect import Signature
from typing import Any, Literal

from holon_actors.flows.errors import FlowInputError

Shape = Literal["none", "one", "many"]

_MISSING = "missing from the input"
_SPREAD = "a list is unpacked into the parameters; to pass one list, wrap it in another: [[...]]"


class CallArguments:
    """The arguments of a direct call such as `pipeline(5, y=3)`, for the first stage."""

    __slots__ = ("args", "kwargs")
    __match_args__ = ("args", "kwargs")  # `with_lists` looks into these

    def __init__(self, args: tuple[Any, ...], kwargs: dict[str, Any]) -> None:
        self.args = args
        self.kwargs = kwargs

    def __repr__(self) -> str:
        inside = [repr(value) for value in self.args]
        inside += [f"{name}={value!r}" for name, value in self.kwargs.items()]
        return f"({', '.join(inside)})"


class NamedInput(dict[str, Any]):
    """An input that has the parameters by name, settings too, even if there is only one."""

    __slots__ = ()


def single(value: Any, flow: str) -> Any:
    """Return `value`. Raises FlowInputError if `value` holds several arguments, as the flow needs
    one.
    """
    if type(value) is CallArguments:
        raise FlowInputError(flow, None, f"takes one input, but was called with {value!r}")
    return value


@dataclass(frozen=True)
class Parameters:
    """The properties of a signature that the input rule needs."""

    positional: tuple[str, ...]  # in order
    required: frozenset[str]
    positional_only: frozenset[str] = frozenset()
    keyword_only: frozenset[str] = frozenset()
    rest: str | None = None  # the name of *args
    keywords: str | None = None  # the name of **kwargs
    resources: frozenset[str] = frozenset()  # the parameters that are left out, as no input

    @property
    def takes_rest(self) -> bool:
        """True if the function takes any number of positional arguments."""
        return self.rest is not None

    @property
    def takes_any_keyword(self) -> bool:
        """True if the function takes keyword arguments of any name."""
        return self.keywords is not None

    @cached_property
    def inputs(self) -> tuple[str, ...]:
        """The names of the parameters that count as inputs, without settings."""
        wanted = sorted(self.keyword_only & self.required)
        return (*self.positional, *wanted)

    @cached_property
    def settings(self) -> frozenset[str]:
        """The names of the keyword-only parameters with a default."""
        return self.keyword_only - self.required

    @cached_property
    def shape(self) -> Shape:
        """The number of inputs that the function takes: none, one or many."""
        if self.takes_rest:
            return "many"
        count = len(self.inputs)
        if count == 0:
            return "many" if self.takes_any_keyword else "none"
        return "one" if count == 1 and not self.takes_any_keyword else "many"

    @cached_property
    def positional_bounds(self) -> tuple[int, int]:
        """The least and the largest number of values that fit as positional arguments, or (0, -1)
        if keyword arguments are needed.
        """
        if self.shape != "many" or self.keyword_only & self.required:
            return 0, -1
        return len(self.required), len(self.positional)

    @cached_property
    def names(self) -> frozenset[str]:
        """The names that a dict input may use."""
        return frozenset(self.positional) | self.keyword_only


AS_IT_IS = Parameters(("value",), frozenset({"value"}), frozenset({"value"}))


def read_parameters(function: Callable[..., Any]) -> Parameters:
    """Return the parameters of a function that is no flow."""
    from holon_actors.flows.contract import Contract  # noqa: PLC0415

    return Contract(function).parameters


def parameters_of(seen: Signature, resources: Collection[str] = ()) -> Parameters:
    """Return the parameters in a signature, as the input rule needs them."""
    found = seen.parameters.values()
    kinds: dict[str, list[str]] = {}
    for parameter in found:
        kinds.setdefault(parameter.kind.name, []).append(parameter.name)
    ordered = [*kinds.get("POSITIONAL_ONLY", ()), *kinds.get("POSITIONAL_OR_KEYWORD", ())]
    keyword_only = frozenset(kinds.get("KEYWORD_ONLY", ()))
    named = frozenset(ordered) | keyword_only
    return Parameters(
        positional=tuple(ordered),
        required=frozenset(p.name for p in found if p.name in named and p.default is p.empty),
        positional_only=frozenset(kinds.get("POSITIONAL_ONLY", ())),
        keyword_only=keyword_only,
        rest=next(iter(kinds.get("VAR_POSITIONAL", ())), None),
        keywords=next(iter(kinds.get("VAR_KEYWORD", ())), None),
        resources=frozenset(resources),
    )


def bind_input(name: str, parameters: Parameters, value: Any) -> CallArguments:
    """Return the arguments for a function with `parameters` when its input is `value`.

    Raises:
        FlowInputError: the value does not fit; names the flow, the parameter and the reason.
    """
    if type(value) is CallArguments:
        return value
    if type(value) is NamedInput:
        return _bind_keywords(name, parameters, value)
    match parameters.shape:
        case "none":
            return CallArguments((), {})
        case "one" if parameters.positional:
            return CallArguments((value,), {})
        case "one":
            return CallArguments((), {parameters.inputs[0]: value})
        case _:
            return _bind_many(name, parameters, value)


def _bind_many(name: str, parameters: Parameters, value: Any) -> CallArguments:
    if isinstance(value, list | tuple):
        return _bind_positionals(name, parameters, tuple(value))
    if isinstance(value, Mapping) and (parameters.inputs or parameters.takes_any_keyword):
        return _bind_keywords(name, parameters, value)
    if not parameters.positional and not parameters.takes_rest:
        kind = type(value).__name__
        raise FlowInputError(name, None, f"expected a dict of parameters, got {kind}")
    missing = _missing(parameters, parameters.positional[:1])
    if missing:
        kind, wanted = type(value).__name__, ", ".join(parameters.inputs)
        reason = f"missing: the input is a single {kind}; pass a list or dict with {wanted}"
        raise FlowInputError(name, missing[0], reason)
    return CallArguments((value,), {})


def _bind_positionals(name: str, parameters: Parameters, values: tuple[Any, ...]) -> CallArguments:
    room = len(parameters.positional)
    if len(values) > room and not parameters.takes_rest:
        reason = f"takes at most {room} values ({', '.join(parameters.positional)})"
        raise FlowInputError(name, None, f"{reason}, got {len(values)}; {_SPREAD}")
    missing = _missing(parameters, parameters.positional[: len(values)])
    if missing:
        reason = f"missing: the input has {len(values)} values; {_SPREAD}"
        raise FlowInputError(name, missing[0], reason)
    return CallArguments(values, {})


def _bind_keywords(name: str, parameters: Parameters, values: Mapping[Any, Any]) -> CallArguments:
    known = parameters.names
    if not parameters.positional_only and parameters.required <= values.keys() <= known:
        return CallArguments((), values if type(values) is dict else dict(values))
    for key in values:
        if not isinstance(key, str):
            raise FlowInputError(name, None, f"keyword names must be strings, got {key!r}")
        if key in parameters.resources or (key not in known and not parameters.takes_any_keyword):
            wanted = ", ".join(sorted(known))
            raise FlowInputError(name, key, f"no such parameter; valid parameters: {wanted}")
    missing = _missing(parameters, values)
    if missing:
        error, *others = (FlowInputError(name, each, _MISSING, kind="missing") for each in missing)
        error.others = tuple(others)
        raise error
    return _place(name, parameters, values)


def _place(name: str, parameters: Parameters, values: Mapping[str, Any]) -> CallArguments:
    """Pass positional-only parameters that were given by name as positional arguments, in order."""
    if not parameters.positional_only:
        return CallArguments((), dict(values))
    positional: list[Any] = []
    for parameter in parameters.positional:
        if parameter not in parameters.positional_only:
            break
        if parameter not in values:
            late = [p for p in parameters.positional_only if p in values][len(positional) :]
            if late:
                raise FlowInputError(
                    name, parameter, f"required, because the later parameter {late[0]!r} is given"
                )
            break
        positional.append(values[parameter])
    rest = {key: item for key, item in values.items() if key not in parameters.positional_only}
    return CallArguments(tuple(positional), rest)


def _missing(parameters: Parameters, given: Any) -> list[str]:
    """Return the names of required parameters that are not in `given`, in order."""
    return [n for n in parameters.inputs if n in parameters.required and n not in given]
