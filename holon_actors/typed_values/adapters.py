"""Makes the checks of single type hints, with pydantic.

A name in a dataclass that exists for type checkers only stands for any value. A type that pydantic
cannot check has no adapter.
"""

from __future__ import annotations

import json
import sys
from collections.abc import Callable, Mapping
from decimal import Decimal
from typing import TYPE_CHECKING, Any

from holon_actors.typed_values.arrays import with_arrays
from holon_actors.typed_values.compact_dates import with_compact_dates
from holon_actors.typed_values.iterables import with_collections
from holon_actors.typed_values.typed_dicts import make_checkable
from holon_actors.typed_values.undeclared_keys import with_undeclared_keys
from holon_actors.util.core_schemas import schemas_in, with_parts
from holon_actors.util.secret_errors import hiding_secrets
from holon_actors.util.secret_types import secret_type

if TYPE_CHECKING:
    from pydantic import TypeAdapter

Check = Callable[[Any], Any]


def check_of(hint: Any, *, keep_undeclared: bool = False, by_name: bool = False) -> Check:
    """Return a function that validates and coerces a value by `hint`, and raises `ValueError`.

    Without an adapter for the hint, the function accepts any value. With `keep_undeclared`, a
    `TypedDict` keeps the keys that it does not declare. With `by_name`, fields have no aliases.
    The errors quote no secret of the value.
    """
    adapter = adapter_of(hint, any_class=True)
    if adapter is None:
        return lambda value: value
    check = _check_by(adapter, hint, keep_undeclared, by_name)
    secrets = secret_type(adapter.core_schema)
    return check if secrets is None else hiding_secrets(check, secrets)


def has_secrets(hint: Any) -> bool:
    """Return whether a type has one of pydantic's secrets at any depth."""
    adapter = adapter_of(hint, any_class=True)
    return adapter is not None and secret_type(adapter.core_schema) is not None


def runs_own_code(hint: Any) -> bool:
    """Return whether a check of a type runs a validator or a `__post_init__` of the application."""
    adapter = adapter_of(hint, any_class=True)
    return adapter is not None and any(map(_is_own_code, schemas_in(adapter.core_schema)))


def _is_own_code(schema: Mapping[str, Any]) -> bool:
    if schema["type"] in ("no-info", "with-info"):
        function = getattr(schema["function"], "func", schema["function"])
        return not str(getattr(function, "__module__", "")).startswith("pydantic")
    is_class = schema["type"] in ("model", "dataclass")
    return is_class and bool(schema.get("post_init") or schema.get("custom_init"))


def _check_by(adapter: TypeAdapter[Any], hint: Any, keep_undeclared: bool, by_name: bool) -> Check:
    schema = with_arrays(with_compact_dates(adapter.core_schema), hint)
    if keep_undeclared:
        schema = with_undeclared_keys(schema)
    if by_name:
        schema = _without_aliases(schema)
    schema = with_collections(schema, hint)
    # That of the adapter itself only adds a call to this one.
    own = adapter.validator.validate_python
    check = own if schema is adapter.core_schema else _validator(schema).validate_python
    if not _is_strict(adapter.core_schema):
        return check
    of_json = with_collections(adapter.core_schema, hint, for_json=True)
    validator = adapter.validator if of_json is adapter.core_schema else _validator(of_json)
    return _or_as_json(check, validator.validate_json)


def _without_aliases(schema: dict[str, Any]) -> Any:
    if "validation_alias" in schema:
        schema = {key: part for key, part in schema.items() if key != "validation_alias"}
    return with_parts(schema, _without_aliases)


def _is_strict(schema: Any) -> bool:
    return any(
        each.get("strict") is True or each.get("config", {}).get("strict") is True
        for each in schemas_in(schema, without="strict_schema")
    )


def _or_as_json(check: Check, check_json: Check) -> Check:
    """Return a check of a strict type that also takes its JSON form, where a date is a string."""

    def check_both(value: Any) -> Any:
        try:
            return check(value)
        except ValueError as error:
            try:
                text = json.dumps(value, allow_nan=False, default=_json_form)
            except (TypeError, ValueError, RecursionError):
                raise error from None
        return check_json(text)

    return check_both


def _json_form(value: Any) -> str:
    """Return the text of a value that was made from JSON, as `json_fitting` does."""
    if not isinstance(value, Decimal | bytes):
        raise TypeError(type(value).__name__)
    return value.decode() if isinstance(value, bytes) else str(value)


def adapter_of(hint: Any, *, any_class: bool = False) -> TypeAdapter[Any] | None:
    """Return pydantic's adapter for `hint`, or None if pydantic cannot check it.

    With `any_class`, a class that pydantic does not know is checked with `isinstance`.
    """
    from pydantic import ConfigDict, TypeAdapter  # noqa: PLC0415
    from pydantic.errors import PydanticUserError  # noqa: PLC0415
    from pydantic_core import SchemaError  # noqa: PLC0415

    if sys.version_info < (3, 12):
        make_checkable(hint)
    if any_class:
        try:
            return _complete(TypeAdapter(hint, config=ConfigDict(arbitrary_types_allowed=True)))
        except NameError:
            return None
        except SchemaError:  # `isinstance` does not work with a protocol
            return None
        except PydanticUserError:
            pass  # A model, dataclass or TypedDict has its own configuration and accepts no other.
    try:
        return _complete(TypeAdapter(hint))
    except (PydanticUserError, NameError):
        return None


def _complete(adapter: TypeAdapter[Any]) -> TypeAdapter[Any] | None:
    """Let each name that pydantic could not resolve stand for any value."""
    from pydantic.errors import PydanticUndefinedAnnotation  # noqa: PLC0415

    names: dict[str, Any] = {}
    while not adapter.pydantic_complete:
        try:
            adapter.rebuild(_types_namespace=names)
        except PydanticUndefinedAnnotation as error:
            if error.name is None or error.name in names:
                return None
            names[error.name] = Any
        except TypeError:  # the name is used as a generic type, say
            return None
    return adapter


def _validator(schema: Any) -> Any:
    from pydantic_core import SchemaValidator  # noqa: PLC0415

    try:
        # Without this, a model is checked by the validator that it was defined with.
        return SchemaValidator(schema, _use_prebuilt=False)
    except TypeError:  # older versions
        return SchemaValidator(schema)
