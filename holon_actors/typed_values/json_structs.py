"""Reads from a core schema which keys a *struct* takes.

A struct is a type with named fields: a model, a dataclass, a `TypedDict` or a named tuple. pydantic
describes each of them differently, and `struct_of` gives all of them one form.

A *core schema* is the nested dicts into which pydantic translates a type hint.
"""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from holon_actors.util.values.core_schemas import alias_paths, is_required

ANY = {"type": "any"}
STRUCTS = frozenset({"typed-dict", "model-fields", "dataclass-args", "named-tuple", "call"})


@dataclass(frozen=True, slots=True)
class StructSchema:
    """A type with named fields. A key may be an alias."""

    fields: Mapping[str, Any]  # the schema of each key
    required: frozenset[str]
    # The schema of the keys that are no fields, or None if validation drops them.
    others: Any
    # True if a list of values is accepted too.
    positional: bool = False
    is_model: bool = False
    # True if an engine keeps undeclared keys, provided that the struct is not within a model.
    is_open: bool = False


def struct_of(schema: Mapping[str, Any], config: Mapping[str, Any]) -> StructSchema:
    """Return the fields of a struct: a schema whose type is in `STRUCTS`."""
    extra = schema.get("extra_behavior") or config.get("extra_fields_behavior") or "ignore"
    by_name = _accepts_names(schema) or _accepts_names(config)
    schemas = {}
    required = set()
    for field in _fields_of(schema):
        keys = list(_keys_of(field, by_name))
        schemas.update(dict.fromkeys(keys, field["schema"]))
        # If a field can be given under several keys, none of them is required.
        if len(keys) == 1 and is_required(field, schema.get("total", True)):
            required.add(keys[0])
    return StructSchema(
        fields=schemas,
        required=frozenset(required),
        others=None if extra == "ignore" else schema.get("extras_schema", ANY),
        positional=schema["type"] in ("named-tuple", "call"),
        is_model=schema["type"] == "model-fields",
        is_open=keeps_undeclared_keys(schema),
    )


def keys_by_field(
    schema: Mapping[str, Any], config: Mapping[str, Any]
) -> Iterator[tuple[tuple[str, ...], bool]]:
    """Yield the keys of each field that an input can set, and whether it needs one of them."""
    by_name = _accepts_names(schema) or _accepts_names(config)
    for field in _fields_of(schema):
        if field.get("init") is not False:
            yield tuple(_keys_of(field, by_name)), is_required(field, schema.get("total", True))


def _fields_of(schema: Mapping[str, Any]) -> list[Mapping[str, Any]]:
    match schema["type"]:
        case "typed-dict" | "model-fields":
            return [{"name": name, **field} for name, field in schema["fields"].items()]
        case "dataclass-args" | "named-tuple":
            return list(schema["fields"])
        case _:
            return list(schema["arguments_schema"]["arguments_schema"])


def keeps_undeclared_keys(schema: Mapping[str, Any]) -> bool:
    """Return whether a core schema is that of a `TypedDict` without a setting for other keys."""
    return (
        schema["type"] == "typed-dict"
        and schema.get("extra_behavior") in (None, "ignore")
        and schema.get("config", {}).get("extra_fields_behavior") is None
    )


def _accepts_names(settings: Mapping[str, Any]) -> bool:
    """Return whether a field with an alias is read by its own name too."""
    return bool(settings.get("populate_by_name") or settings.get("validate_by_name"))


def _keys_of(field: Mapping[str, Any], by_name: bool) -> Iterator[str]:
    """Yield the keys for a field: its alias, the first step of an alias path, or its name."""
    alias = field.get("validation_alias") or field.get("alias")
    if alias is None or by_name:
        yield field["name"]
    yield from (path[0] for path in alias_paths(alias) if isinstance(path[0], str))
