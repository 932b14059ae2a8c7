"""The keys that dataclasses, models and other records take, read from pydantic's core schemas."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from holon_actors.util.values.core_schemas import is_required

ANY = {"type": "any"}
RECORDS = frozenset({"typed-dict", "model-fields", "dataclass-args", "named-tuple", "call"})


@dataclass(frozen=True, slots=True)
class RecordSchema:
    """A type with named fields. A key may be an alias."""

    fields: Mapping[str, Any]  # the schema of each key
    required: frozenset[str]
    others: Any  # the schema of all other keys; None if they are dropped
    positional: bool = False  # a list of values will do, too
    is_model: bool = False
    is_open: bool = False  # an engine keeps the other keys, outside of models


def record_of(schema: Mapping[str, Any], config: Mapping[str, Any]) -> RecordSchema:
    """Return the fields of a record: a schema whose type is in `RECORDS`."""
    match schema["type"]:
        case "typed-dict" | "model-fields":
            fields = [{"name": name, **field} for name, field in schema["fields"].items()]
        case "dataclass-args" | "named-tuple":
            fields = schema["fields"]
        case _:
            fields = schema["arguments_schema"]["arguments_schema"]
    total = schema["type"] != "typed-dict" or schema.get("total", True)
    extra = schema.get("extra_behavior") or config.get("extra_fields_behavior") or "ignore"
    by_name = any(
        settings.get(setting)
        for settings in (schema, config)
        for setting in ("populate_by_name", "validate_by_name")
    )
    keys = [(field, list(_keys_of(field, by_name))) for field in fields]
    return RecordSchema(
        fields={key: field["schema"] for field, names in keys for key in names},
        required=frozenset(
            names[0] for field, names in keys if len(names) == 1 and is_required(field, total)
        ),
        others=None if extra == "ignore" else schema.get("extras_schema", ANY),
        positional=schema["type"] in ("named-tuple", "call"),
        is_model=schema["type"] == "model-fields",
        is_open=keeps_undeclared_keys(schema),
    )


def keeps_undeclared_keys(schema: Mapping[str, Any]) -> bool:
    """Return whether a core schema is that of a `TypedDict` without a setting for other keys."""
    return (
        schema["type"] == "typed-dict"
        and schema.get("extra_behavior") in (None, "ignore")
        and schema.get("config", {}).get("extra_fields_behavior") is None
    )


def _keys_of(field: Mapping[str, Any], by_name: bool) -> Iterator[str]:
    """Yield the keys for a field: its alias, the first step of an alias path, or its name."""
    alias = field.get("validation_alias") or field.get("alias")
    if alias is None or by_name:
        yield field["name"]
    if isinstance(alias, str):
        yield alias
    elif alias is not None:
        paths = alias if isinstance(alias[0], list) else [alias]
        yield from (path[0] for path in paths if isinstance(path[0], str))
