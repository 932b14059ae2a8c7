"""Reads and changes pydantic's core schemas, without changing the schemas that classes own.

A *core schema* is the tree of dicts from which pydantic builds a validator. Each schema in it has a
string under the key "type". Changes are made in copies.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any

# Parts of a core schema that hold values and settings, not schemas.
_NO_SCHEMAS = frozenset({"cls", "config", "default", "expected", "metadata", "serialization"})

Schema = Mapping[str, Any]
Change = Callable[[dict[str, Any]], Any]


def schemas_in(
    part: Any, *, serializers: bool = False, without: str = "", leaves: tuple[str, ...] = ()
) -> Iterator[Schema]:
    """Yield each schema in a part of a core schema, at any depth, outer ones first. With
    `serializers`, also those that only write values. Those under the key `without` are left out,
    and so are those within a schema whose type is among `leaves`.
    """
    if isinstance(part, Mapping):
        # Any other mapping holds schemas by the names of fields, and a field may be called "type"
        # or "metadata".
        is_schema = type(part.get("type")) is str
        if is_schema:
            yield part
            if part["type"] in leaves:
                return
        for key, child in part.items():
            is_skipped = key in _NO_SCHEMAS and not (serializers and key == "serialization")
            if not (is_schema and (is_skipped or key == without)):
                yield from schemas_in(
                    child, serializers=serializers, without=without, leaves=leaves
                )
    elif isinstance(part, list | tuple):
        for child in part:
            yield from schemas_in(child, serializers=serializers, without=without, leaves=leaves)


def choices_of(union: Schema) -> list[Schema]:
    """Return the schemas of a union, without their tags and labels."""
    choices = union["choices"]
    listed = choices.values() if isinstance(choices, dict) else choices
    return [choice[0] if isinstance(choice, tuple) else choice for choice in listed]


def named_fields(schema: Schema) -> dict[str, Any]:
    """Return the fields of a schema by their names. That of a dataclass has them as a list."""
    fields = schema.get("fields", {})
    return fields if isinstance(fields, dict) else {field["name"]: field for field in fields}


def alias_paths(alias: Any) -> list[list[Any]]:
    """Return the paths that the alias of a field stands for: it is a key, a path or several."""
    if alias is None:
        return []
    if isinstance(alias, str):
        return [[alias]]
    return list(alias) if isinstance(alias[0], list) else [alias]


def is_required(field: Schema, total: bool = True) -> bool:
    """Return whether a field has no default and may not be left out."""
    return bool(field.get("required", total)) and field["schema"]["type"] != "default"


def item_schemas(schema: Schema, count: int) -> list[Schema]:
    """Return a schema for each of `count` items, and at least those of a tuple's fixed places."""
    items = schema.get("items_schema") or [field["schema"] for field in schema.get("fields", ())]
    if not isinstance(items, list):
        return [items] * count
    variadic = schema.get("variadic_item_index")
    if variadic is None:
        return items + [{"type": "any"}] * (count - len(items))
    return [
        *items[:variadic],
        *[items[variadic]] * (count - len(items) + 1),
        *items[variadic + 1 :],
    ]


def with_function(kind: str, function: Callable[..., Any], schema: Schema) -> dict[str, Any]:
    """Return a schema of the type `kind`, such as "function-before", that calls a function around
    `schema`. It takes over the name by which others refer to `schema`.
    """
    inner = dict(schema)
    ref = {"ref": inner.pop("ref")} if "ref" in inner else {}
    call = {"type": "no-info", "function": function}
    return {"type": kind, "function": call, "schema": inner, **ref}


def with_parts(schema: dict[str, Any], change: Change) -> Any:
    """Return `schema` with `change` applied to the schemas directly inside it: a copy if any of
    them has changed, else `schema` itself.
    """
    parts = {
        key: part if key in _NO_SCHEMAS else _part(part, change) for key, part in schema.items()
    }
    return _changed(schema, parts)


def _part(part: Any, change: Change) -> Any:
    if isinstance(part, dict):
        if type(part.get("type")) is str:
            return change(part)
        # This dict holds schemas by the names of fields, and a field may be called "type".
        return _changed(part, {key: _part(child, change) for key, child in part.items()})
    if isinstance(part, list | tuple):
        items = [_part(child, change) for child in part]
        unchanged = all(item is child for item, child in zip(items, part, strict=True))
        return part if unchanged else type(part)(items)
    return part


def _changed(old: dict[Any, Any], new: dict[Any, Any]) -> dict[Any, Any]:
    return old if all(new[key] is part for key, part in old.items()) else new
