"""Decides whether a client may leave the unset fields of a model out of a request.

`models_in` extracts the models from the server's JSON Schema, and `needs_unset` decides for one
object. The unset fields must be sent if the server has no model that gives them their defaults.
They must also be sent if the remaining fields match several models of a union, because validation
would then take the first, whichever class the caller has used.
"""

from collections.abc import Iterator, Mapping
from typing import Any

# For each place in a schema that takes a model, the list of the models that it accepts. A model has
# the names of its "fields" and of the "required" ones, and "tags": the fields with one possible
# value. All of it consists of JSON values.
Models = list[list[dict[str, Any]]]

_PARTS = ("items", "prefixItems", "additionalProperties")


def models_in(schemas: list[Any], definitions: Mapping[str, Any] | None = None) -> Models:
    """Return the models in JSON Schemas, at any depth."""
    all_definitions = dict(definitions or {})
    visited_ids: set[int] = set()
    pending = list(schemas)
    places: Models = []
    while pending:
        choices = list(_choices(pending.pop(), all_definitions, set()))
        models = [
            _model(choice) for choice in choices if "properties" in choice and "title" in choice
        ]
        if models and models not in places:
            places.append(models)
        for choice in choices:
            if id(choice) not in visited_ids:
                visited_ids.add(id(choice))
                pending += choice.get("properties", {}).values()
                for part in map(choice.get, _PARTS):
                    pending += part if isinstance(part, list) else [part]
    return places


def _choices(schema: Any, definitions: dict[str, Any], entered: set[str]) -> Iterator[Any]:
    """Yield a schema or the members of a union, without references. Extends `definitions`."""
    if not isinstance(schema, Mapping):
        return
    definitions.update(schema.get("$defs", {}))
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        if name not in entered:
            yield from _choices(definitions.get(name), definitions, entered | {name})
        return
    members = schema.get("anyOf") or schema.get("oneOf")
    if members:
        for member in members:
            yield from _choices(member, definitions, entered)
    else:
        yield schema


def _model(schema: Mapping[str, Any]) -> dict[str, Any]:
    fields = schema["properties"]
    tags = {name: field["const"] for name, field in fields.items() if "const" in field}
    return {"fields": list(fields), "required": list(schema.get("required", ())), "tags": tags}


def needs_unset(models: Models, sent: Mapping[str, Any], complete: Mapping[str, Any]) -> bool:
    """Return whether a server needs an object's `complete` fields, and not only those `sent`."""
    if all(complete.keys().isdisjoint(model["fields"]) for place in models for model in place):
        return True
    for place in models:
        fitting = [model for model in place if _fits(model, sent)]
        if len(fitting) > 1 and any(_fits(model, complete) for model in fitting):
            return True
    return False


def _fits(model: Mapping[str, Any], values: Mapping[str, Any]) -> bool:
    has_tags = all(values.get(name, tag) == tag for name, tag in model["tags"].items())
    return has_tags and set(model["required"]) <= values.keys() <= set(model["fields"])
