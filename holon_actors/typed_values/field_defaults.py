"""Parameters whose default is pydantic's `Field(...)`, as in `limit: int = Field(10, le=100)`.

Such a default carries the real default, the constraints and the description of its parameter.
FastAPI's `Query(...)` and `Body(...)` are of the same class.
"""

from __future__ import annotations

import sys
from collections.abc import Callable, Mapping, Sequence
from inspect import Parameter, Signature
from typing import Annotated, Any

__all__ = ["field_defaults", "with_constraints", "with_field_defaults", "with_real_defaults"]


def field_defaults(seen: Signature) -> dict[str, Any]:
    """Return the `FieldInfo` of each parameter that has one as its default."""
    module = sys.modules.get("pydantic.fields")  # if it is not loaded, nobody has called `Field`
    if module is None:
        return {}
    parameters = seen.parameters.values()
    return {p.name: p.default for p in parameters if isinstance(p.default, module.FieldInfo)}


def with_constraints(hint: Any, field: Any) -> Any:
    """Return a hint with the constraints and the description of a field."""
    from pydantic import Field  # noqa: PLC0415  # it is loaded

    names = "title", "description", "examples", "discriminator"
    facts = {name: getattr(field, name) for name in names if getattr(field, name) is not None}
    return Annotated[hint, *field.metadata, Field(**facts)]


def with_real_defaults(seen: Signature) -> Signature:
    """Return a signature with the defaults that its fields carry."""
    fields = field_defaults(seen)
    if not fields:
        return seen
    parameters = [
        p.replace(default=_default_of(fields[p.name])) if p.name in fields else p
        for p in seen.parameters.values()
    ]
    # A required field may follow a parameter with a default.
    return Signature(
        parameters, return_annotation=seen.return_annotation, __validate_parameters__=False
    )


def _default_of(field: Any) -> Any:
    if field.is_required():
        return Parameter.empty
    # `get_default` of pydantic 2.10.0 calls no factory without the values of the other fields.
    return field.get_default() if field.default_factory is None else field.default_factory()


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
