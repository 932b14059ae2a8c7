"""Reads the signatures and type hints of users' code, however it is wrapped.

A hint may name a type that exists for type checkers only (imported under `TYPE_CHECKING`) or a
class that is local to a function. Such a hint is left out. The others are resolved all the same.
That holds for annotations that are strings, and for the lazy ones of Python 3.14.

The *layers* of a callable are the callable itself and what it wraps, such as the function of a
`partial` (see `layers_of`).
"""

import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial
from inspect import Parameter, Signature, isfunction, ismethod, isroutine
from types import GenericAlias, SimpleNamespace
from typing import (
    Annotated,
    Any,
    Literal,
    NewType,
    Optional,
    Union,
    get_args,
    get_origin,
    get_type_hints,
)

from holon_actors.util.annotations import annotations_of, signature_of

_UNRESOLVED = (NameError, TypeError, AttributeError, SyntaxError)
_LAYERS_MAX = 100  # `__wrapped__` may form a cycle, and a mock has it at any depth


# --- defaults that are pydantic fields ---
#
# A default such as that of `limit: int = Field(10, le=100)` carries the real default, the
# constraints and the description of its parameter. FastAPI's `Query(...)` and `Body(...)` are of
# the same class.


def field_defaults(signature: Signature) -> dict[str, Any]:
    """Return the `FieldInfo` of each parameter that has one as its default."""
    # If the module is not loaded, no code has called `Field`.
    module = sys.modules.get("pydantic.fields")
    if module is None:
        return {}
    parameters = signature.parameters.values()
    return {p.name: p.default for p in parameters if isinstance(p.default, module.FieldInfo)}


def with_constraints(hint: Any, field: Any) -> Any:
    """Return a hint with the constraints and the description of a field."""
    from pydantic import Field  # noqa: PLC0415  # it is loaded

    names = "title", "description", "examples", "discriminator"
    descriptions = {
        name: getattr(field, name) for name in names if getattr(field, name) is not None
    }
    return Annotated[hint, *field.metadata, Field(**descriptions)]


def with_real_defaults(signature: Signature) -> Signature:
    """Return a signature with the defaults that its fields carry."""
    fields = field_defaults(signature)
    if not fields:
        return signature
    parameters = []
    for parameter in signature.parameters.values():
        if parameter.name in fields:
            parameter = parameter.replace(default=_default_of(fields[parameter.name]))
        parameters.append(parameter)
    # The order is not validated, because a required field may follow a parameter with a default.
    return Signature(
        parameters, return_annotation=signature.return_annotation, __validate_parameters__=False
    )


def _default_of(field: Any) -> Any:
    return Parameter.empty if field.is_required() else field.get_default(call_default_factory=True)


def with_field_defaults(
    call: Callable[..., Any], fields: Mapping[str, Any], positional: Sequence[str]
) -> Callable[..., Any]:
    """Return `call` as a function that passes the real default for each field that is left out."""
    import logging  # noqa: PLC0415  # slow to import, and few flows get here

    for name, field in fields.items():
        if field.validation_alias not in (None, name):
            text = "parameter %r is passed by its own name: its alias has no effect"
            logging.getLogger("holon_actors").warning(text, name)

    def filled(*args: Any, **kwargs: Any) -> Any:
        for name, field in fields.items():
            if name not in kwargs and name not in positional[: len(args)]:
                kwargs[name] = _default_of(field)
                if kwargs[name] is Parameter.empty:
                    raise TypeError(f"missing a required argument: {name!r}")
        return call(*args, **kwargs)

    return filled


# --- hints of wrapped callables ---


def layers_of(function: Any) -> Iterator[Any]:
    """Yield a callable and what it calls in turn: the function of a `partial`, the one that a
    decorator has wrapped, and the `__call__` of an object.
    """
    for _ in range(_LAYERS_MAX):
        yield function
        if isinstance(function, partial):
            function = function.func
        elif isinstance(function, type):
            return
        elif callable(wrapped := getattr(function, "__wrapped__", None)):
            function = wrapped
        elif isroutine(function) and not isfunction(getattr(type(function), "__call__", None)):  # noqa: B004
            return
        elif isroutine(method := getattr(function, "__call__", None)):  # noqa: B004
            function = method
        else:
            return


def annotated_in(function: Callable[..., Any]) -> Any:
    """Return the layer of a callable that has the annotations of its parameters."""
    annotated = None
    for layer in layers_of(function):
        if not (isfunction(layer) or ismethod(layer)):
            # This layer is no function, so the annotations of the layers around it are ignored:
            # `functools.wraps` has given them either nothing, or the annotations of its fields.
            annotated = None
        elif annotated is None and annotations_of(layer):
            annotated = layer
    if isinstance(layer, type):
        return layer.__init__  # type: ignore[misc]
    return annotated or layer


def hints_of(function: Callable[..., Any]) -> dict[str, Any]:
    """Return the type hints of a callable that can be resolved, by parameter, and "return".

    An alias is replaced by the type that it names. A parameter with the default None accepts None,
    also if its hint is only `int`. One whose default is a `Field` has the constraints of that.
    """
    target = annotated_in(function)
    hints = {name: without_aliases(hint) for name, hint in resolved_hints(target).items()}
    if getattr(target, "__name__", None) == "__init__":
        hints.pop("return", None)  # the class returns an instance, not None
    try:
        signature = signature_of(target)
    except TypeError, ValueError:
        return hints
    for name, parameter in signature.parameters.items():
        if parameter.default is None and hints.get(name, Any) not in (Any, object):
            hints[name] = Optional[hints[name]]  # noqa: UP045  `|` rejects hints that are functions
    for name, field in field_defaults(signature).items():
        hint = hints.get(name, Any)
        if field.default is None:
            hint = Optional[hint]  # noqa: UP045
        hints[name] = with_constraints(hint, field)
    return hints


def resolved_hints(target: Any) -> dict[str, Any]:
    """Return the annotations of a function or class that can be resolved."""
    try:
        return get_type_hints(target, include_extras=True)
    except _UNRESOLVED:
        pass
    # One bad hint fails them all, so resolve them one by one.
    hints: dict[str, Any] = {}
    owners = reversed(target.__mro__) if isinstance(target, type) else [target]
    for owner in owners:
        for name, hint in annotations_of(owner).items():
            try:
                hints[name] = evaluated(hint, owner)
            except _UNRESOLVED:
                hints.pop(name, None)
    return hints


def evaluated(hint: Any, owner: Any, local_names: Mapping[str, Any] | None = None) -> Any:
    """Return a hint of a function, class or alias with its strings evaluated. Raises what the
    expressions in it raise, such as `NameError`.
    """
    *_, source = layers_of(owner) if isroutine(owner) else [owner]
    names = getattr(source, "__globals__", None)
    if names is None:
        names = getattr(sys.modules.get(getattr(owner, "__module__", "")), "__dict__", {})
    variables = {variable.__name__: variable for variable in getattr(source, "__type_params__", ())}
    holder = SimpleNamespace(__annotations__={"hint": hint})
    hints = get_type_hints(holder, names, {**(local_names or {}), **variables}, include_extras=True)
    return hints["hint"]


def bare(hint: Any) -> Any:
    """Return a hint without the `Annotated` around it."""
    return get_args(hint)[0] if get_origin(hint) is Annotated else hint


def mentions(hint: Any, cls: type) -> bool:
    """Return whether a hint is a class, or a union or container with that class in it."""
    return hint is cls or any(mentions(argument, cls) for argument in get_args(hint))


# --- aliases ---


class _Recursive(Exception):
    """An alias names itself."""


def without_aliases(hint: Any, within: tuple[Any, ...] = ()) -> Any:
    """Return a hint with the type that each `type` alias or `NewType` in it names. An alias that is
    recursive or cannot be resolved stays.
    """
    origin = get_origin(hint)
    arguments = get_args(hint)
    if isinstance(hint, NewType):
        return without_aliases(hint.__supertype__, within)
    if origin is Literal:
        return hint
    arguments = arguments[:1] if origin is Annotated else arguments
    plain = tuple(without_aliases(argument, within) for argument in arguments)
    # The name is compared, because `typing` and `typing_extensions` each have such a class.
    if type(origin or hint).__name__ == "TypeAliasType":
        return _named_by(hint, plain, within)
    is_unchanged = all(new is old for new, old in zip(plain, arguments, strict=True))
    if is_unchanged or origin is Callable:
        return hint
    if origin is Annotated:
        return Annotated[plain[0], *hint.__metadata__]
    if origin is Union:
        return Union[plain]  # noqa: UP007  # `|` cannot take a variable number of members.
    return GenericAlias(origin, plain) if type(hint) is GenericAlias else hint.copy_with(plain)


def _named_by(hint: Any, arguments: tuple[Any, ...], within: tuple[Any, ...]) -> Any:
    """Return the type that an alias names, with `arguments` for its type variables. `within` has
    the aliases that are being resolved around it.
    """
    alias = get_origin(hint) or hint
    if alias in within:
        raise _Recursive(alias)
    try:
        value = without_aliases(evaluated(alias.__value__, alias), (*within, alias))
        if not arguments:
            return value
        by_variable = dict(zip(alias.__type_params__, arguments, strict=True))
        if value in alias.__type_params__:
            return by_variable[value]
        free = getattr(value, "__parameters__", ())
        return value[tuple(by_variable[variable] for variable in free)] if free else value
    except _Recursive as recursion:
        if recursion.args[0] is not alias:
            raise
    except (*_UNRESOLVED, ValueError, KeyError):
        pass
    return hint
