"""Type hints at run time: the JSON Schema of a flow, and the validation and masking of inputs.

Inputs are coerced only where they enter the program (an engine, a request, the command line); a
direct call is plain Python. pydantic is imported for the first hint, so flows without hints never
need it. Coercion is lax: "5" becomes 5 for an `int`. A parameter whose hint cannot be resolved, or
that pydantic cannot check, accepts any value; the others are checked.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from functools import cache, partial
from inspect import Parameter
from operator import is_
from typing import TYPE_CHECKING, Any

from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.combinators.branching import ParallelBody
from holon_actors.flows.combinators.failure import InvalidInput, ResultBody
from holon_actors.flows.combinators.items import FilterBody, MapBody
from holon_actors.flows.combinators.reading_ahead import with_whole_group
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
    parameters_of,
)
from holon_actors.flows.read_once.readers import has_iterator, readers_of
from holon_actors.flows.signatures.json_input import InputTypes
from holon_actors.flows.signatures.plain_input import plain_input
from holon_actors.flows.signatures.shape import entry_of, outcome_of
from holon_actors.flows.stages import summary_of
from holon_actors.typed_values.files import UploadFile
from holon_actors.typed_values.hint_checks import Check, adapter_of, check_of
from holon_actors.typed_values.responses import sent_hint
from holon_actors.util.values.secret_types import MASK, SecretType, secret_type

if TYPE_CHECKING:
    from holon_actors.flows.flow import Flow


UNSETTABLE = "a keyword-only parameter with a default is a setting, which this call cannot set"
_SET_WITH_ARGS = "; in Python pass Args({name}=...), or remove the * before the parameter"
_NO_KEYWORDS: dict[str, Any] = {}
_ITEM_FLOW = "_secret_item_flow"


class ExternalInput:
    """Marks the input of an HTTP or gRPC client, or of a broker's record, for `coerce_input`. It
    loses the keys that its `TypedDict` does not declare, so a client cannot add any.
    """

    __slots__ = ("value",)
    __match_args__ = ("value",)  # `with_lists` looks into it

    def __init__(self, value: Any) -> None:
        self.value = value


def coerce_input(flow: Flow[Any, Any], value: Any) -> Any:
    """Return `value` validated and coerced by the type hints of `flow`, ready for `flow.apply`.

    - Calls. `Args` is bound as a Python call is, and then validated. Defaults are not validated.
    - Unresolvable hints. If Holon cannot resolve a hint, such as a type imported under
      `TYPE_CHECKING`, it skips that one parameter or dataclass field and still validates the
      others.
    - Dates. For a `date` or `datetime`, the strings `"20240301"` and `"2024-03-01"` are both read
      as dates. A number is read as seconds since 1970. Ambiguous values are rejected: a number that
      could also be a date, such as `20240301`, and a short string of digits, such as the `"45352"`
      that spreadsheets save for a date.
    - Durations. A `timedelta` accepts strings such as `"90s"` and `"1h30m"`, as well as ISO 8601
      durations.
    - Decimals. The `holon` command preserves every digit of a JSON number for a `Decimal`. An
      engine receives Python values rather than JSON, so pass it a `Decimal` or a string: a float
      has already lost the extra digits.
    - Iterables. Under the hint `Iterable[...]`, also in a field, a list stays a list, and all its
      items are validated at once. A range or an array can be read again too. The items of an
      iterator are validated while you read them.
    - Unknown keys. A key that matches no field of a dataclass or model is ignored, and the `holon`
      command warns about it. To reject such keys, use a pydantic model with `extra="forbid"`.
    - Undeclared keys of a `TypedDict`. An engine and `holon run` keep these keys and pass them to
      your flow. HTTP servers, gRPC servers and consumers drop them.

    Raises:
        FlowInputError: the value is invalid; the message names the flow, the parameter and the
            reason.
    """
    external = type(value) is ExternalInput
    if external:
        value = value.value
    if type(value) in CALLS or (external and type(value) is NamedInput):
        name = "_coerce_call_external" if external else "_coerce_call"
        if name not in flow.__dict__:
            flow.__dict__[name] = _whole(flow, _call_coercer(flow, external))
        return flow.__dict__[name](value)
    coerce = flow.__dict__.get("_coerce_external" if external else "_coerce")
    return (coerce or prepare_input(flow, external=external))(value)


def prepare_input(flow: Flow[Any, Any], *, external: bool = False) -> Check:
    """Make what `coerce_input` uses for this flow. The first time imports pydantic, which takes so
    long that servers do it before they take calls.
    """
    coerce = _whole(flow, _coercer(flow, external))
    flow.__dict__["_coerce_external" if external else "_coerce"] = coerce
    return coerce


def _call_coercer(flow: Flow[Any, Any], external: bool) -> Check:
    """Return the check of the inputs that name arguments, and of `NO_INPUT`."""
    of_value = cache(partial(_coercer, flow, external))
    of_arguments = cache(partial(_coercer, flow, external, named=True))

    def coerce(value: Any) -> Any:
        if type(value) is CallArguments:  # of a peer or a store, and not bound by this flow
            value = Args(*value.args, **value.kwargs)
        value = plain_input(flow, value)
        if value is NO_INPUT:
            return value  # defaults are not validated
        return (of_arguments if type(value) in (CallArguments, NamedInput) else of_value)()(value)

    return coerce


def _whole(flow: Flow[Any, Any], check: Check) -> Check:
    if not (isinstance(flow.body, ResultBody) and flow.body.takes_invalid_input):
        return check

    def coerce(value: Any) -> Any:
        try:
            return value if type(value) is InvalidInput else check(value)
        except FlowInputError as error:
            return InvalidInput(error)

    return coerce


def _coercer(flow: Flow[Any, Any], external: bool, named: bool = False) -> Check:
    entry = entry_of(flow)
    if isinstance(entry.body, MapBody | FilterBody):
        item = entry.body.parts[0].flow
        reads_ahead = entry.is_async or summary_of(entry).leaves_the_loop
        return _each(_coercer(item, external), _call_coercer(item, external), reads_ahead)
    if isinstance(entry.body, ParallelBody):
        return _agreed([_coercer(branch, external, named) for branch in entry.body.branches])
    if not isinstance(entry.body, FunctionBody):
        return _as_it_is
    name, parameters = entry.label, entry.body.parameters
    checks = {
        key: check_of(hint, keep_undeclared=not external)
        for key, hint in entry.body.contract.hints.items()
        if key != "return" and hint is not Any and hint is not object
    }
    match parameters.shape:
        case "one" if parameters.positional and not named:
            return _one(name, parameters.positional[0], checks)
        case "none" if not named:
            return _none(name, parameters) if parameters.settings else _as_it_is
        case _:
            return _many(name, parameters, checks)


def _none(name: str, parameters: Parameters) -> Check:
    def coerce(value: Any) -> Any:
        if type(value) is dict and (named := sorted(parameters.settings & value.keys())):
            raise FlowInputError(name, named[0], UNSETTABLE + _SET_WITH_ARGS.format(name=named[0]))
        return value

    return coerce


def _as_it_is(value: Any) -> Any:
    return value


def _each(check: Check, check_call: Check, reads_ahead: bool) -> Check:
    """Return the check of the items of any iterable. Unless they are in memory, they are checked
    while they are read, as reading may block.
    """
    if check is _as_it_is:
        return check

    def checked(items: Iterable[Any]) -> list[Any]:
        valid: list[Any] = []
        try:
            for item in items:
                valid.append(check_call(item) if type(item) in CALLS else check(item))  # noqa: PERF401  the handler needs the number
        except FlowInputError as error:
            raise _of_item(error, len(valid)) from error.__cause__
        return valid

    def check_whole(item: Any) -> Any:
        return check_call(with_whole_group(item))  # a check may wrap the group, and so hide it

    def coerce(value: Any) -> Any:
        if type(value) is list or hasattr(value, "__length_hint__"):
            return checked(value)
        if isinstance(value, Collection):
            valid = checked(items := list(value))
            return value if all(map(is_, valid, items)) else valid
        if not isinstance(value, Iterable):
            return value  # the combinator rejects it
        lazy = _CheckedItems(value, check_whole if reads_ahead else check_call)
        return iter(lazy) if isinstance(value, Iterator) else lazy

    return coerce


class _CheckedItems:
    """Can be read as often as its source."""

    def __init__(self, source: Iterable[Any], check: Check) -> None:
        self._source = source
        self._check = check

    def __iter__(self) -> Iterator[Any]:
        for at, item in enumerate(self._source):
            try:
                valid = self._check(item)
            except FlowInputError as error:
                raise _of_item(error, at) from error.__cause__
            yield valid


def _of_item(error: FlowInputError, at: int) -> FlowInputError:
    reason = f"{error.reason}, in item {at} of the input"
    return FlowInputError(error.flow, error.parameter, reason, kind=error.kind)


def _agreed(branches: list[Check]) -> Check:
    """Return a check for several branches with one input: the coerced value if all branches with
    hints agree on it, else the input unchanged.
    """
    checks = [check for check in branches if check is not _as_it_is]
    if len(checks) < 2:
        return checks[0] if checks else _as_it_is

    def coerce(value: Any) -> Any:
        again: Callable[[], Any] = partial(_as_it_is, value)
        given = again
        readers = readers_of(value, "parallel") if has_iterator(value) else None
        if readers is not None:
            # A check may read it. Among other values, it has to be the same for all to agree.
            given = readers.next if isinstance(value, Iterator) else cache(readers.next)
            again = readers.last
        first, *others = [check(given()) for check in checks]
        return first if all(_same(first, other) for other in others) else again()

    return coerce


def _same(one: Any, other: Any) -> bool:
    if one is other:
        return True
    if type(one) is not type(other):
        return False
    if type(one) is CallArguments:
        if len(one.args) != len(other.args) or one.kwargs.keys() != other.kwargs.keys():
            return False
        named = (_equal(value, other.kwargs[name]) for name, value in one.kwargs.items())
        return all(map(_equal, one.args, other.args)) and all(named)
    return _equal(one, other)


def _equal(one: Any, other: Any) -> bool:
    # Each check makes its own upload of the same bytes.
    are_uploads = type(one) is UploadFile and type(other) is UploadFile
    return one is other or are_uploads or bool(one == other)


def _one(name: str, parameter: str, checks: Mapping[str, Check]) -> Check:
    check = checks.get(parameter)
    if check is None:
        return _as_it_is

    def coerce(value: Any) -> Any:
        try:
            return check(value)
        except ValueError as error:
            raise invalid_input(name, parameter, error) from error

    return coerce


def _many(name: str, parameters: Parameters, checks: Mapping[str, Check]) -> Check:
    in_order = tuple(checks.get(key, _as_it_is) for key in parameters.positional)
    of_rest = _check_of(checks, parameters.rest)
    of_keyword = {key: checks.get(key, _as_it_is) for key in parameters.names}
    of_others = _check_of(checks, parameters.keywords)
    least, most = parameters.positional_bounds
    takes_names = (
        parameters.shape == "many" and parameters.inputs and not parameters.positional_only
    )
    by_name = parameters.names if takes_names else None
    errors_in = partial(_errors_in, name, of_keyword)

    def coerce(value: Any) -> Any:
        if type(value) in (list, tuple) and least <= len(value) <= most:
            args, kwargs = value, _NO_KEYWORDS
        elif type(value) is dict and by_name and parameters.required <= value.keys() <= by_name:
            args, kwargs = (), value
        else:
            try:
                bound = bind_input(name, parameters, value)
            except FlowInputError as error:
                if error.kind == "missing":
                    error.others += errors_in(value.items())
                raise
            args, kwargs = bound.args, bound.kwargs
        at: int | str = 0  # read by the handler
        fitting, named = [], {}
        try:
            for at, item in enumerate(args):
                fitting.append((in_order[at] if at < len(in_order) else of_rest)(item))
            for at, item in kwargs.items():
                named[at] = of_keyword.get(at, of_others)(item)
        except ValueError as error:
            first = invalid_input(name, _parameter_at(parameters, at), error)
            given = [*zip(parameters.positional, args, strict=False), *kwargs.items()]
            first.others = errors_in(given[len(fitting) + len(named) + 1 :])
            raise first from error
        return CallArguments(tuple(fitting), named)

    return coerce


def _errors_in(
    name: str, checks: Mapping[str, Check], values: Iterable[tuple[str, Any]]
) -> tuple[FlowInputError, ...]:
    """Return the errors of values by parameter, so that a caller can correct all at once."""
    found = []
    for parameter, value in values:
        try:
            checks.get(parameter, _as_it_is)(value)
        except ValueError as error:
            found.append(invalid_input(name, parameter, error))
            found[-1].__cause__ = error
    return tuple(found)


def _check_of(checks: Mapping[str, Check], variadic: str | None) -> Check:
    return _as_it_is if variadic is None else checks.get(variadic, _as_it_is)


def _parameter_at(parameters: Parameters, at: int | str) -> str:
    """Return the name of the parameter at a position or under a keyword."""
    if isinstance(at, str):
        return at
    known = len(parameters.positional)
    return parameters.positional[at] if at < known else f"*{parameters.rest}[{at - known}]"


def invalid_input(name: str, parameter: str, error: ValueError) -> FlowInputError:
    """Return the error for a parameter of a flow whose value a check has rejected."""
    details: Any = getattr(error, "errors", None)
    if details is None:
        return FlowInputError(name, parameter, str(error))
    first = details(include_url=False)[0]
    where = "".join(f"[{step!r}]" for step in first["loc"])
    reason = f"{where}{' ' * bool(where)}{first['msg']}"
    if type(first["input"]) is str and first["input"] == MASK:
        return FlowInputError(name, parameter, reason)
    given = repr(first["input"])
    shown = given if len(given) <= 80 else f"{given[:77]}..."
    return FlowInputError(name, parameter, f"{reason}, got {shown}")


def input_schema(flow: Flow[Any, Any], *, batch_items: bool = True) -> dict[str, Any]:
    """Return the JSON Schema of the input of `apply`. Without `batch_items`, a `batch` takes
    anything.
    """
    body = entry_of(flow, batch_items=batch_items).body
    if isinstance(body, MapBody | FilterBody):
        return {"type": "array", "items": input_schema(body.parts[0].flow, batch_items=batch_items)}
    if isinstance(body, ParallelBody):
        return _common_schema(
            [input_schema(branch, batch_items=batch_items) for branch in body.branches]
        )
    if not isinstance(body, FunctionBody) or body.parameters.shape == "none":
        return {}
    hints = body.contract.hints
    if body.parameters.shape == "one":
        return schema_of(hints.get(body.parameters.inputs[0], Any))
    return _object_schema(body, hints)


def _common_schema(branches: list[dict[str, Any]]) -> dict[str, Any]:
    """Return the schema that all branches with hints share, or that of any input if they differ."""
    first, *others = [schema for schema in branches if schema] or [{}]
    return first if all(schema == first for schema in others) else {}


def _object_schema(body: FunctionBody, hints: Mapping[str, Any]) -> dict[str, Any]:
    properties: dict[str, Any] = {}
    seen = body.contract.signature.parameters.values()
    for parameter in seen:
        if parameter.kind in (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD):
            continue
        properties[parameter.name] = schema_of(hints.get(parameter.name, Any))
    required = [p.name for p in seen if p.name in body.parameters.required]
    return {
        "type": "object",
        "properties": properties,
        "required": required,
        "additionalProperties": body.parameters.takes_any_keyword,
    }


def output_schema(flow: Flow[Any, Any], *, numbered: bool = False) -> dict[str, Any]:
    """Return the JSON Schema of the result. The one that gRPC has `numbered` is that of
    `NumberedSchema`, and a `batch` returns anything in it.
    """
    body = outcome_of(flow, batch_items=not numbered).body
    if isinstance(body, FunctionBody):
        return _result_schema(body.contract.result_hint, numbered)
    if isinstance(body, MapBody):
        return {"type": "array", "items": output_schema(body.flow, numbered=numbered)}
    if isinstance(body, ParallelBody):
        return _branches_schema(body, numbered)
    return {}


def item_schema(flow: Flow[Any, Any]) -> dict[str, Any]:
    """Return the JSON Schema by which gRPC numbers an item of a flow that is a generator."""
    body = outcome_of(flow).body
    if not isinstance(body, FunctionBody):
        return {}
    return _result_schema(body.contract.item_hint, numbered=True)


def _branches_schema(body: ParallelBody, numbered: bool) -> dict[str, Any]:
    each = [output_schema(branch, numbered=numbered) for branch in body.branches]
    if body.names is None:
        return {"type": "array", "prefixItems": each, "minItems": len(each), "maxItems": len(each)}
    properties = dict(zip(body.names, each, strict=True))
    return {"type": "object", "properties": properties, "required": list(body.names)}


def _result_schema(hint: Any, numbered: bool) -> dict[str, Any]:
    hint = sent_hint(hint)
    if hint is Any:
        return {}
    from holon_actors.typed_values import result_schema  # noqa: PLC0415  # it imports pydantic

    generator = result_schema.NumberedSchema if numbered else result_schema.ResultSchema
    return schema_of(hint, schema_generator=generator)


def schema_of(hint: Any, **options: Any) -> dict[str, Any]:
    """Return the JSON Schema of a type, or that of any value if pydantic has none."""
    if hint is Any:
        return {}
    from pydantic.errors import PydanticUserError  # noqa: PLC0415

    adapter = adapter_of(hint)
    if adapter is None:
        return {}
    try:
        return adapter.json_schema(**options)
    except PydanticUserError:
        return {}


# Masks the secrets in an input that a flow has not validated, so that it can be shown.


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
