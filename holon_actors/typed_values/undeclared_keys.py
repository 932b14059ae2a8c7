"""Lets a `TypedDict` keep the keys that it does not declare, which pydantic drops.

To a type checker a dict with more keys is still that `TypedDict`, so a flow may hint the keys that
it reads and pass the whole row on. A `TypedDict` that sets pydantic's `extra` keeps its setting,
and so does everything inside a pydantic model.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Mapping
from functools import partial
from typing import Any

from holon_actors.typed_values.json_records import keeps_undeclared_keys, record_of
from holon_actors.util.core_schemas import with_parts

__all__ = ["with_undeclared_keys"]


def with_undeclared_keys(schema: Any) -> Any:
    """Return a pydantic core schema whose typed dicts keep all their keys, in the given order. It
    is `schema` itself if there are no typed dicts in it.
    """
    if schema["type"] != "definitions":
        return _keeping(schema, [])
    used: list[str] = []  # the definitions that are referred to from outside of models
    root = _keeping(schema["schema"], used)
    given = {each["ref"]: each for each in schema["definitions"]}
    changed: dict[str, Any] = {}
    while used:
        ref = used.pop()
        if ref not in changed:
            changed[ref] = _keeping(given[ref], used)
    if root is schema["schema"] and all(each is given[ref] for ref, each in changed.items()):
        return schema
    return {**schema, "schema": root, "definitions": list((given | changed).values())}


def _keeping(schema: dict[str, Any], used: list[str]) -> Any:
    kind = schema["type"]
    if kind == "model":
        return schema
    if kind == "definition-ref":
        used.append(schema["schema_ref"])
    inner = with_parts(schema, partial(_keeping, used=used))
    if kind == "union" and inner is not schema:
        inner["choices"] = list(map(_labelled, schema["choices"], inner["choices"]))
    if not keeps_undeclared_keys(schema):
        return inner
    declared = record_of(schema, schema.get("config", {})).fields
    function = {"type": "no-info", "function": partial(_validate_and_keep, declared)}
    inner = dict(inner)
    ref = {"ref": inner.pop("ref")} if "ref" in inner else {}
    return {"type": "function-wrap", "function": function, "schema": inner, **ref}


def _labelled(given: Any, choice: Any) -> Any:
    """Let errors name a choice of a union by its class, not by the function around it."""
    is_wrapped = isinstance(given, dict) and given["type"] == "typed-dict" and "cls" in given
    return (choice, given["cls"].__name__) if is_wrapped else choice


def _validate_and_keep(declared: Container[str], value: Any, validate: Callable[[Any], Any]) -> Any:
    valid = validate(value)
    if not isinstance(value, Mapping):
        return valid
    # A declared key that is not in `valid` is an alias.
    kept = {key: item for key, item in value.items() if key in valid or key not in declared}
    kept.update(valid)
    return kept
