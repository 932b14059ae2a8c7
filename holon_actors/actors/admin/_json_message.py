"""Builds messages from JSON text: `{"type": "Deposit", "amount": 5}` becomes a `Deposit`.

Only classes on the allow-list of the wire codec can be built. "type" is the wire name of a class,
or the last part of the wire name if that is unique. The fields are checked by their type hints, as
the input of flows is, and unknown fields are rejected. JSON without "type" is passed on as a plain
value.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import MISSING, Field, fields, is_dataclass
from typing import Any, get_origin

from holon_transports.codec.registry import REGISTRY, Registry

from holon_actors.actors.admin.errors import MessageRejected
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.typed_values.hints import resolved_hints
from holon_actors.typed_values.json_fitting import from_json
from holon_actors.typed_values.json_values import exact_value, without_marks

_TEXT_MAX = 16 * 1024 * 1024
_SHOWN = 5

ToRef = Callable[[str], ActorRef[Any]]


def message_from(text: str, to_ref: ToRef, *, near: str = "", registry: Registry = REGISTRY) -> Any:
    """Return the message that JSON text describes.

    If several classes have the given short name, the class in the module `near` is used. Raises
    `MessageRejected` if the text describes no message.
    """
    if len(text) > _TEXT_MAX:
        raise MessageRejected(f"the message is longer than {_TEXT_MAX} characters")
    try:
        value = exact_value(text)
        if not isinstance(value, dict) or "type" not in value:
            return without_marks(value)
    except (ValueError, RecursionError) as error:
        raise MessageRejected(f"the message is not JSON: {error}") from None
    value = {without_marks(name): item for name, item in value.items()}
    kind = value.pop("type")
    if not isinstance(kind, str):
        raise MessageRejected(f'"type" must be the name of a message class, not {kind!r}')
    return _make(_class_of(kind, near, registry), value, to_ref)


def _class_of(name: str, near: str, registry: Registry) -> type:
    found = registry.find(name)
    if found is not None:
        return found
    known = registry.names()
    named = {full: registry.find(full) for full in known if full.endswith(f".{name}")}
    fitting = [cls for cls in named.values() if cls is not None]
    nearest = [cls for cls in fitting if cls.__module__ == near]
    if len(nearest or fitting) > 1:
        raise MessageRejected(f"type {name!r} is ambiguous: {_listed(named)}")
    if not fitting:
        raise MessageRejected(f"no message class {name!r} is known here{_nearest(name, known)}")
    return (nearest or fitting)[0]


def _nearest(name: str, known: list[str]) -> str:
    from difflib import get_close_matches  # noqa: PLC0415  # only for this mistake

    short = {full.rpartition(".")[2]: full for full in known}
    close = get_close_matches(name, [*short, *known], n=1)
    return f"; did you mean {close[0]!r}?" if close else ""


def _make(cls: type, given: dict[str, Any], to_ref: ToRef) -> Any:
    if hasattr(cls, "model_validate"):
        return _of_model(cls, given)
    if not is_dataclass(cls):
        raise MessageRejected(f"{cls.__name__} is not a message class with fields")
    accepted = {each.name: each for each in fields(cls) if each.init}
    _check_names(cls, given, accepted)
    hints = resolved_hints(cls)
    values = {
        name: _value(cls, name, hints.get(name, Any), item, to_ref) for name, item in given.items()
    }
    try:
        return cls(**values)
    except Exception as error:  # the class's own checks may raise anything
        raise MessageRejected(f"{cls.__name__}: {type(error).__name__}: {error}") from error


def _check_names(cls: type, given: Iterable[str], accepted: dict[str, Field[Any]]) -> None:
    unknown = [name for name in given if name not in accepted]
    if unknown:
        has = f"it has {_listed(accepted)}" if accepted else "it has none"
        raise MessageRejected(f"{cls.__name__} has no field {_listed(unknown)}: {has}")
    missing = [
        name
        for name, each in accepted.items()
        if name not in given and each.default is MISSING and each.default_factory is MISSING
    ]
    if missing:
        raise MessageRejected(f"{cls.__name__} needs {_listed(missing)}")


def _value(cls: type, field: str, hint: Any, given: Any, to_ref: ToRef) -> Any:
    if isinstance(given, str) and (get_origin(hint) or hint) is ActorRef:
        try:
            return to_ref(given)
        except ValueError as error:
            raise MessageRejected(f"{cls.__name__}.{field}: {error}") from None
    try:
        return from_json(hint, given)
    except Exception as error:  # noqa: BLE001  # as above
        raise MessageRejected(f"{cls.__name__}.{field}: {_first_reason(error)}") from None


def _of_model(cls: Any, given: dict[str, Any]) -> Any:
    aliases = {each.alias for each in cls.model_fields.values() if each.alias}
    unknown = [name for name in given if name not in cls.model_fields and name not in aliases]
    if unknown and cls.model_config.get("extra") != "allow":
        raise MessageRejected(f"{cls.__name__} has no field {_listed(unknown)}")
    try:
        return from_json(cls, given)
    except Exception as error:  # noqa: BLE001  # as above
        raise MessageRejected(f"{cls.__name__}: {_first_reason(error)}") from None


def _first_reason(error: Any) -> str:
    if not hasattr(error, "errors"):  # it is not pydantic's
        return f"{type(error).__name__}: {error}"
    first = error.errors(include_url=False, include_context=False)[0]
    inner = ".".join(str(part) for part in first["loc"])
    return f"{inner}: {first['msg']}" if inner else str(first["msg"])


def _listed(names: Iterable[str]) -> str:
    every = list(names)
    shown = ", ".join(repr(name) for name in every[:_SHOWN])
    return shown if len(every) <= _SHOWN else f"{shown} and {len(every) - _SHOWN} more"
