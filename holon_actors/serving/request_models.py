"""The models in the schema of a request, by which a client knows where it can omit unset fields.

It cannot if the server has no model that gives them their defaults, or if the remaining fields fit
several models of a union: validation would take the first, whichever class the caller has used.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

# JSON values. For each place that takes a model, its choices: the names of their "fields" and of
# the "required" ones, and the "tags", which are the fields with one possible value.
Models = list[list[dict[str, Any]]]

_PARTS = ("items", "prefixItems", "additionalProperties")


def models_in(schemas: list[Any], definitions: Mapping[str, Any] | None = None) -> Models:
    """Return the models in JSON Schemas, at any depth."""
    known, seen, pending = dict(definitions or {}), set[int](), list(schemas)
    found: Models = []
    while pending:
        choices = list(_choices(pending.pop(), known, set()))
        models = [_model(each) for each in choices if "properties" in each and "title" in each]
        if models and models not in found:
            found.append(models)
        for choice in choices:
            if id(choice) not in seen:
                seen.add(id(choice))
                pending += choice.get("properties", {}).values()
                for part in map(choice.get, _PARTS):
                    pending += part if isinstance(part, list) else [part]
    return found


def _choices(schema: Any, known: dict[str, Any], entered: set[str]) -> Iterator[Any]:
    """Yield a schema or the members of a union, without references. Adds definitions to `known`."""
    if not isinstance(schema, Mapping):
        return
    known.update(schema.get("$defs", {}))
    if "$ref" in schema:
        name = schema["$ref"].rpartition("/")[2]
        if name not in entered:
            yield from _choices(known.get(name), known, entered | {name})
    elif members := schema.get("anyOf") or schema.get("oneOf"):
        for member in members:
            yield from _choices(member, known, entered)
    else:
        yield schema


def _model(schema: Mapping[str, Any]) -> dict[str, Any]:
    fields = schema["properties"]
    tags = {name: each["const"] for name, each in fields.items() if "const" in each}
    return {"fields": list(fields), "required": list(schema.get("required", ())), "tags": tags}


def needs_unset(models: Models, sent: Mapping[str, Any], whole: Mapping[str, Any]) -> bool:
    """Return whether a server needs the `whole` of an object, and not only its set fields."""
    if all(whole.keys().isdisjoint(model["fields"]) for place in models for model in place):
        return True
    for place in models:
        fitting = [model for model in place if _fits(model, sent)]
        if len(fitting) > 1 and any(_fits(model, whole) for model in fitting):
            return True
    return False


def _fits(model: Mapping[str, Any], values: Mapping[str, Any]) -> bool:
    has_tags = all(values.get(name, tag) == tag for name, tag in model["tags"].items())
    return has_tags and set(model["required"]) <= values.keys() <= set(model["fields"])
