"""Makes a result of the classes that its type declares, so that a serializer sees no other field.

A flow that is declared `-> User` may return a dict, a row or an object of another class. This
module copies the declared fields of such a value into a `User`. It rejects nothing: a missing field
stays missing, and a part that has nothing in common with its type stays as it is.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Collection, Mapping
from contextlib import suppress
from copy import copy
from enum import Enum
from typing import Any

from holon_actors.typed_values.arrays import labelled
from holon_actors.typed_values.json_records import ANY
from holon_actors.typed_values.to_json import in_order
from holon_actors.util.values.core_schemas import choices_of, is_required, item_schemas

Schema = Mapping[str, Any]

MISFIT: Any = object()  # the value has nothing in common with the type
_ABSENT: Any = object()
_NO_RECORDS = (str, bytes, int, float, list, set, frozenset, Enum, BaseException, type(None))
_RECORDS = frozenset({"model", "dataclass", "typed-dict"})
_CONTAINERS = {"set": set, "frozenset": frozenset, "tuple": tuple, "deque": deque}
# Schemas that stand for another one in a serializer, with the key of that one.
_INNER = {
    "custom-error": "schema",
    "default": "schema",
    "function-after": "schema",
    "function-before": "schema",
    "function-wrap": "schema",
    "json-or-python": "json_schema",
    "lax-or-strict": "strict_schema",
    "nullable": "schema",
}


class ResultFitting:
    """Fits results to one core schema."""

    def __init__(self, schema: Schema) -> None:
        self._definitions = {each["ref"]: each for each in schema.get("definitions", ())}
        self.root = schema["schema"] if self._definitions else schema
        self._validators: dict[int, Callable[[Any], Any] | None] = {}

    def fit(self, value: Any) -> Any:
        """Return the value in the declared classes, or `MISFIT`."""
        try:
            return self._fit(self.root, value)
        except RecursionError:
            return MISFIT

    def member_for(self, schema: Schema, value: Any) -> tuple[Schema, Any]:
        """Return the member of a union that a value fits best, and the value in its classes or
        `MISFIT`. Any other schema is its own only member.
        """
        if "choices" not in schema:
            return schema, self._fit(schema, value)
        choices = choices_of(schema)
        scores = [self._score(choice, value) for choice in choices]
        best = max(scores)
        member = choices[scores.index(best)]
        return member, self._fit(member, value) if best[0] else MISFIT

    def innermost(self, schema: Schema, *, until: str = "") -> Schema:
        """Return the schema behind references, defaults and validators, or one of type `until`."""
        while True:
            kind = schema["type"]
            if kind == "definition-ref":
                schema = self._definitions[schema["schema_ref"]]
            elif kind == "chain":
                schema = schema["steps"][-1]
            elif kind in _INNER and kind != until:
                schema = schema[_INNER[kind]]
            else:
                return schema

    def _part(self, schema: Schema, value: Any) -> Any:
        fitted = self._fit(schema, value)
        return value if fitted is MISFIT else fitted

    def _fit(self, schema: Schema, value: Any) -> Any:
        if value is None and self.innermost(schema, until="nullable")["type"] == "nullable":
            return None
        schema = self.innermost(schema)
        kind = schema["type"]
        if kind in _RECORDS:
            fit = self._root_model if schema.get("root_model") else self._record
            return fit(schema, value)
        if "choices" in schema:
            return self.member_for(schema, value)[1]
        if "values_schema" in schema:
            if not isinstance(value, Mapping):
                return MISFIT
            return {key: self._part(schema["values_schema"], each) for key, each in value.items()}
        if "items_schema" in schema or kind == "named-tuple":
            return self._items(schema, value)
        return value if "serialization" in schema or kind != "any" else MISFIT

    def _items(self, schema: Schema, value: Any) -> Any:
        if type(value) is not list and (rows := labelled(value, "$")) is not None:
            value = rows
        if not _has_items(value):  # one record in place of a list has no further fields either
            is_list = schema["type"] == "list"
            one = self.innermost(schema.get("items_schema", ANY)) if is_list else schema
            return self._fit(one, value) if one["type"] in _RECORDS else MISFIT
        if isinstance(value, set | frozenset):
            value = in_order(value)
        schemas = item_schemas(schema, len(value))
        items = [self._part(*each) for each in zip(schemas, value, strict=False)]
        with suppress(TypeError):  # models cannot be in a set, and the number of values may differ
            if schema["type"] == "named-tuple":
                return schema["cls"](*items)
            return _CONTAINERS.get(schema["type"], list)(items)
        return items

    # --- records ---

    def _root_model(self, schema: Schema, value: Any) -> Any:
        root = value.root if getattr(value, "__pydantic_root_model__", False) else value
        return schema["cls"].model_construct(self._part(schema["schema"], root))

    def _record(self, schema: Schema, value: Any) -> Any:
        if type(value) is list:  # of records, in place of one
            items = [self._record(schema, each) for each in value]
            return MISFIT if any(each is MISFIT for each in items) else items
        fields = self.fields_of(schema)
        is_own = schema["type"] != "typed-dict" and isinstance(value, schema["cls"])
        found = _found(fields, value)
        is_unrelated = not found and (
            not _has_keys(value) or any(map(is_required, fields.values()))
        )
        if is_unrelated and not is_own:
            return MISFIT
        convert = self._part if is_own or schema["type"] == "typed-dict" else self._converted
        values = {name: convert(fields[name]["schema"], each) for name, each in found.items()}
        if schema["type"] == "dataclass":
            return _dataclass_of(schema["cls"], fields, values, value if is_own else None)
        if is_own:
            made = copy(value)
            vars(made).update(values)
            return made
        values |= _extras(schema, fields, value)
        if schema["type"] == "typed-dict":
            return {
                name: each
                for name, each in values.items()
                if not fields.get(name, {}).get("serialization_exclude")
            }
        made = schema["cls"].model_construct(**values)
        vars(made).update({name: values[name] for name in found})  # a name may be another's alias
        return made

    def fields_of(self, record: Schema) -> Mapping[str, Schema]:
        """Return the fields of a model, dataclass or typed dict by their names."""
        inner = record if record["type"] == "typed-dict" else self.innermost(record["schema"])
        fields = inner.get("fields", {})
        if isinstance(fields, list):
            return {field["name"]: field for field in fields if not field.get("init_only")}
        return dict(fields)

    def _converted(self, schema: Schema, value: Any) -> Any:
        """Return a value for a field, whose serializer may need a `datetime` or a `SecretStr` in
        place of a string.
        """
        inner = self.innermost(schema)
        if inner["type"] in _RECORDS:
            return self._part(schema, value)
        if id(schema) not in self._validators:
            self._validators[id(schema)] = _validator_of(schema, self._definitions.values())
        validate = self._validators[id(schema)]
        fitted = self._part(schema, value)
        if validate is not None:
            with suppress(Exception):  # also of the user's validators; the value then stays
                return validate(fitted)
        return fitted

    def _score(self, schema: Schema, value: Any) -> tuple[int, ...]:
        """Return how well a value fits a member of a union. It starts with 0 if not at all."""
        schema = self.innermost(schema)
        kind = schema["type"]
        if kind in _RECORDS:
            return self._record_score(schema, value)
        if "choices" in schema:
            return max(self._score(choice, value) for choice in choices_of(schema))
        if "values_schema" in schema and isinstance(value, Mapping):
            return self._score_of_first([schema["values_schema"]], value.values())
        if ("items_schema" in schema or kind == "named-tuple") and _has_items(value):
            return self._score_of_first(item_schemas(schema, 1), value)
        return (3,) if kind == "any" else (0,)

    def _score_of_first(self, schemas: list[Schema], values: Collection[Any]) -> tuple[int, ...]:
        scores = (self._score(*each) for each in zip(schemas, values, strict=False))
        return max(next(scores, (1,)), (1,))

    def _record_score(self, schema: Schema, value: Any) -> tuple[int, ...]:
        if schema["type"] != "typed-dict" and isinstance(value, schema["cls"]):
            return 4, len(schema["cls"].__mro__)
        if schema.get("root_model"):
            return self._score(schema["schema"], value)
        fields = self.fields_of(schema)
        found = _found(fields, value)
        tags = ((self.innermost(fields[name]["schema"]), each) for name, each in found.items())
        wrong = sum(tag["type"] == "literal" and each not in tag["expected"] for tag, each in tags)
        missing = sum(is_required(field) for name, field in fields.items() if name not in found)
        is_related = bool(found) or (_has_keys(value) and not missing)
        return (2, -wrong, -missing, len(found)) if is_related else (0,)


def _has_keys(value: Any) -> bool:
    """Return whether a value is a dict, or a row of a database that works like one."""
    return hasattr(value, "keys") and hasattr(value, "__getitem__")


def _has_items(value: Any) -> bool:
    return isinstance(value, Collection) and not (
        isinstance(value, str | bytes) or _has_keys(value)
    )


def _paths_of(name: str, field: Schema) -> list[list[Any]]:
    """Return the places at which a value may have a field: its name, then its aliases."""
    alias = field.get("validation_alias") or name
    paths = [alias] if type(alias) is str or type(alias[0]) is not list else alias
    places: Any = (name, *paths, field.get("serialization_alias") or name)
    return [[place] if type(place) is str else place for place in places]


def _found(fields: Mapping[str, Schema], value: Any) -> dict[str, Any]:
    """Return the declared fields that a value has, under their names or their aliases."""
    if isinstance(value, _NO_RECORDS) or type(value) is tuple:
        return {}
    keys = set(value.keys()) if _has_keys(value) else None
    found = {}
    for name, field in fields.items():
        each = _entry(value, keys, name)
        for key, *further in _paths_of(name, field) if each is _ABSENT else ():
            each = _along(_entry(value, keys, key), further)
            if each is not _ABSENT:
                break
        if each is not _ABSENT:
            found[name] = each
    return found


def _entry(value: Any, keys: Collection[Any] | None, key: str) -> Any:
    if keys is None:
        return getattr(value, key, _ABSENT)
    return value[key] if key in keys else _ABSENT


def _along(value: Any, path: list[Any]) -> Any:
    for step in path:
        try:
            value = value[step] if hasattr(value, "__getitem__") else getattr(value, step)
        except (LookupError, AttributeError, TypeError):
            return _ABSENT
    return value


def _extras(record: Schema, fields: Mapping[str, Schema], value: Any) -> dict[str, Any]:
    """Return the further fields of a value, if its type declares that it takes any."""
    extra = record.get("extra_behavior") or record.get("config", {}).get("extra_fields_behavior")
    given = value if isinstance(value, Mapping) else getattr(value, "__pydantic_extra__", None)
    if extra != "allow" or not given:
        return {}
    declared = {path[0] for name, field in fields.items() for path in _paths_of(name, field)}
    return {key: each for key, each in given.items() if key not in declared}


def _dataclass_of(
    cls: Any, fields: Mapping[str, Schema], values: dict[str, Any], original: Any
) -> Any:
    """Return an instance without running `__init__`, which may have other parameters."""
    made = object.__new__(cls)
    if hasattr(made, "__dict__"):
        vars(made).update(getattr(original, "__dict__", {}))  # computed fields may read them
    for name, field in fields.items():
        object.__setattr__(made, name, values[name] if name in values else _default_of(field))
    return made


def _default_of(field: Schema) -> Any:
    schema = field["schema"]
    if "default_factory" in schema and not schema.get("default_factory_takes_data"):
        return schema["default_factory"]()
    return schema.get("default")


def _validator_of(schema: Schema, definitions: Collection[Schema]) -> Callable[[Any], Any] | None:
    from pydantic_core import SchemaError, SchemaValidator  # noqa: PLC0415

    whole: Any = {"type": "definitions", "schema": schema, "definitions": list(definitions)}
    try:
        return SchemaValidator(whole).validate_python
    except SchemaError:
        return None
