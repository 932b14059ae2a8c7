"""Copies a result into the classes that its type declares, so that no other field is serialized.

A flow that is declared `-> User` may return a dict, a row or an object of another class. This
module copies the declared fields of such a value into a `User`. It rejects nothing: a missing field
stays missing, and a part that has nothing in common with its type stays as it is. Whether such
a part may be sent is for `result_misfits` to decide.

A *struct* is a model, a dataclass or a typed dict. A *score* is a tuple that says how well a value
fits a member of a union. The highest score wins, and its first number is one of the ranks below.

A *core schema* is the nested dicts into which pydantic translates a type hint.
"""

from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import suppress
from copy import copy
from enum import Enum
from typing import Any

from holon_actors.typed_values.arrays import labelled
from holon_actors.typed_values.json_structs import ANY
from holon_actors.typed_values.orm_rows import fetched, is_query, set_field
from holon_actors.typed_values.to_json import in_order
from holon_actors.util.values.core_schemas import alias_paths, choices_of, is_required, item_schemas
from holon_actors.util.values.deprecated_fields import get_field

Schema = Mapping[str, Any]

MISFIT: Any = object()  # the value has nothing in common with the type
_ABSENT: Any = object()

# The ranks with which a score starts.
_UNRELATED = 0
_SAME_CONTAINER = 1
_HAS_FIELDS = 2
_TAKES_ANYTHING = 3
_IS_INSTANCE = 4

_NO_STRUCTS = (str, bytes, int, float, list, set, frozenset, Enum, BaseException, type(None))
_STRUCTS = frozenset({"model", "dataclass", "typed-dict"})
_SCALARS = frozenset({"str", "int", "float", "bool"})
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
        self._definitions = {
            definition["ref"]: definition for definition in schema.get("definitions", ())
        }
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
        if best[0] == _UNRELATED:
            return member, MISFIT
        return member, self._fit(member, value)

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

    def layers_of(self, schema: Schema) -> Iterator[Schema]:
        """Yield a schema, and each that it stands for, down to the `innermost` one."""
        yield schema
        kind = schema["type"]
        if kind == "definition-ref":
            yield from self.layers_of(self._definitions[schema["schema_ref"]])
        elif kind == "chain":
            yield from self.layers_of(schema["steps"][-1])
        elif kind in _INNER:
            yield from self.layers_of(schema[_INNER[kind]])

    def _part(self, schema: Schema, value: Any) -> Any:
        """Fit a part of a result. A part that does not fit stays as it is."""
        if schema["type"] in _SCALARS:  # A shortcut for most fields.
            return value
        fitted = self._fit(schema, value)
        return value if fitted is MISFIT else fitted

    def _fit(self, schema: Schema, value: Any) -> Any:
        """Return a value in the classes of a schema, or `MISFIT`."""
        if value is None and self.innermost(schema, until="nullable")["type"] == "nullable":
            return None
        schema = self.innermost(schema)
        kind = schema["type"]
        if kind in _STRUCTS:
            fit = self._root_model if schema.get("root_model") else self._struct
            return fit(schema, value)
        if "choices" in schema:
            _, fitted = self.member_for(schema, value)
            return fitted
        if "values_schema" in schema:
            if not isinstance(value, Mapping):
                return MISFIT
            return {key: self._part(schema["values_schema"], part) for key, part in value.items()}
        if "items_schema" in schema or kind == "named-tuple":
            return self._items(schema, value)
        return value if "serialization" in schema or kind != "any" else MISFIT

    def _items(self, schema: Schema, value: Any) -> Any:
        """Fit a value to the schema of a list, a set or a tuple. A table counts as its rows."""
        if is_query(value) and self._may_fetch(schema, value):
            value = fetched(value)
        rows = None if type(value) is list else labelled(value)
        if rows is not None:
            value = rows
        if not _has_items(value):
            # A single struct in place of a list is fitted too, so that it leaks no undeclared
            # field.
            is_list = schema["type"] == "list"
            one = self.innermost(schema.get("items_schema", ANY)) if is_list else schema
            return self._fit(one, value) if one["type"] in _STRUCTS else MISFIT
        if isinstance(value, set | frozenset):
            value = in_order(value)
        schemas = item_schemas(schema, len(value))
        pairs = zip(schemas, value, strict=False)
        items = [self._part(item_schema, item) for item_schema, item in pairs]
        # Models cannot be in a set, and a named tuple may take another number of values.
        with suppress(TypeError):
            if schema["type"] == "named-tuple":
                return schema["cls"](*items)
            return _CONTAINERS.get(schema["type"], list)(items)
        return items

    def _may_fetch(self, schema: Schema, query: Any) -> bool:
        """Return False for a query that pydantic may have used up. That is one that can be read
        only once, and whose items are no structs, as nothing checks those beforehand.
        """
        if not isinstance(query, Iterator):
            return True
        return all(self.innermost(item)["type"] in _STRUCTS for item in item_schemas(schema, 1))

    # --- structs ---

    def _root_model(self, schema: Schema, value: Any) -> Any:
        root = value.root if getattr(value, "__pydantic_root_model__", False) else value
        return schema["cls"].model_construct(self._part(schema["schema"], root))

    def _struct(self, schema: Schema, value: Any) -> Any:
        """Copy the declared fields of a value into a model, a dataclass or a typed dict."""
        if type(value) is list:  # The flow has returned several structs in place of one.
            items = [self._struct(schema, part) for part in value]
            return MISFIT if any(part is MISFIT for part in items) else items
        fields = self.fields_of(schema)
        is_instance = schema["type"] != "typed-dict" and isinstance(value, schema["cls"])
        present = _found(fields, value)
        if not (present or is_instance or _fits_without_fields(fields, value)):
            return MISFIT
        convert = self._part if is_instance or schema["type"] == "typed-dict" else self._converted
        values = {name: convert(fields[name]["schema"], part) for name, part in present.items()}
        if schema["type"] == "dataclass":
            original = value if is_instance else None
            return _dataclass_of(schema["cls"], fields, values, original)
        if is_instance:
            instance = copy(value)
            vars(instance).update(values)
            return instance
        values |= _extras(schema, fields, value)
        if schema["type"] == "typed-dict":
            return {
                name: part
                for name, part in values.items()
                if not fields.get(name, {}).get("serialization_exclude")
            }
        instance = schema["cls"].model_construct(**values)
        # `model_construct` reads aliases first, and the name of one field may be the alias of
        # another.
        vars(instance).update({name: values[name] for name in present})
        return instance

    def fields_of(self, struct: Schema) -> Mapping[str, Schema]:
        """Return the fields of a model, dataclass or typed dict by their names."""
        inner = struct if struct["type"] == "typed-dict" else self.innermost(struct["schema"])
        fields = inner.get("fields", {})
        if isinstance(fields, list):
            return {field["name"]: field for field in fields if not field.get("init_only")}
        return dict(fields)

    def _converted(self, schema: Schema, value: Any) -> Any:
        """Return a value for a field, whose serializer may need a `datetime` or a `SecretStr` in
        place of a string.
        """
        inner = self.innermost(schema)
        if inner["type"] in _STRUCTS:
            return self._part(schema, value)
        if id(schema) not in self._validators:
            self._validators[id(schema)] = _validator_of(schema, self._definitions.values())
        validate = self._validators[id(schema)]
        fitted = self._part(schema, value)
        if validate is not None:
            # If validation fails, even in a validator of the user's, the value is sent as it is.
            with suppress(Exception):
                return validate(fitted)
        return fitted

    def _score(self, schema: Schema, value: Any) -> tuple[int, ...]:
        """Return how well a value fits a member of a union."""
        schema = self.innermost(schema)
        kind = schema["type"]
        if kind in _STRUCTS:
            return self._struct_score(schema, value)
        if "choices" in schema:
            return max(self._score(choice, value) for choice in choices_of(schema))
        if "values_schema" in schema and isinstance(value, Mapping):
            return self._score_of_first([schema["values_schema"]], value.values())
        takes_items = "items_schema" in schema or kind == "named-tuple"
        if takes_items and _has_items(value):
            return self._score_of_first(item_schemas(schema, 1), value)
        return (_TAKES_ANYTHING,) if kind == "any" else (_UNRELATED,)

    def _score_of_first(self, schemas: list[Schema], values: Collection[Any]) -> tuple[int, ...]:
        """Return the score of a container, which is judged by its first item alone."""
        for schema, first in zip(schemas, values, strict=False):
            return max(self._score(schema, first), (_SAME_CONTAINER,))
        return (_SAME_CONTAINER,)

    def _struct_score(self, schema: Schema, value: Any) -> tuple[int, ...]:
        """Return how well a value fits a struct. An instance of its class is best. Otherwise the
        fewest wrong literals win, then the fewest missing fields, and then the most fields present.
        """
        if schema["type"] != "typed-dict" and isinstance(value, schema["cls"]):
            return _IS_INSTANCE, len(schema["cls"].__mro__)  # The most specific class wins.
        if schema.get("root_model"):
            return self._score(schema["schema"], value)
        fields = self.fields_of(schema)
        present = _found(fields, value)
        wrong_literals = 0
        for name, part in present.items():
            expected = self.innermost(fields[name]["schema"])
            if expected["type"] == "literal" and part not in expected["expected"]:
                wrong_literals += 1
        missing = sum(is_required(field) for name, field in fields.items() if name not in present)
        is_related = bool(present) or (_has_keys(value) and not missing)
        if not is_related:
            return (_UNRELATED,)
        return _HAS_FIELDS, -wrong_literals, -missing, len(present)


def _fits_without_fields(fields: Mapping[str, Schema], value: Any) -> bool:
    """Return whether a value with none of the fields fits: it is a dict, and all are optional."""
    return _has_keys(value) and not any(map(is_required, fields.values()))


def _has_keys(value: Any) -> bool:
    """Return whether a value is a dict, or a row of a database that works like one."""
    return hasattr(value, "keys") and hasattr(value, "__getitem__")


def _has_items(value: Any) -> bool:
    if not isinstance(value, Collection) or isinstance(value, str | bytes):
        return False
    return not _has_keys(value)


def _paths_of(name: str, field: Schema) -> list[list[Any]]:
    """Return the places at which a value may have a field: its name, then its aliases."""
    read_paths = alias_paths(field.get("validation_alias") or name)
    return [[name], *read_paths, [field.get("serialization_alias") or name]]


def _found(fields: Mapping[str, Schema], value: Any) -> dict[str, Any]:
    """Return the declared fields that a value has, under their names or their aliases."""
    if isinstance(value, _NO_STRUCTS) or type(value) is tuple:
        return {}
    keys = set(value.keys()) if _has_keys(value) else None
    present = {}
    for name, field in fields.items():
        part = _entry(value, keys, name)
        if part is _ABSENT:
            for key, *further in _paths_of(name, field):
                part = _along(_entry(value, keys, key), further)
                if part is not _ABSENT:
                    break
        if part is not _ABSENT:
            present[name] = part
    return present


def _entry(value: Any, keys: Collection[Any] | None, key: str) -> Any:
    """Return the entry of a value that has `keys`, or else its attribute, or `_ABSENT`."""
    if keys is None:
        return get_field(value, key, _ABSENT)
    return value[key] if key in keys else _ABSENT


def _along(value: Any, path: list[Any]) -> Any:
    """Follow the further steps of an alias path. Returns `_ABSENT` if one of them is missing."""
    for step in path:
        try:
            value = value[step] if hasattr(value, "__getitem__") else getattr(value, step)
        except LookupError, AttributeError, TypeError:
            return _ABSENT
    return value


def allows_extras(struct: Schema) -> bool:
    """Return whether a struct declares that it takes further fields."""
    extra = struct.get("extra_behavior") or struct.get("config", {}).get("extra_fields_behavior")
    return bool(extra == "allow")


def _extras(struct: Schema, fields: Mapping[str, Schema], value: Any) -> dict[str, Any]:
    """Return the further fields of a value, if its type declares that it takes any."""
    entries = value if isinstance(value, Mapping) else getattr(value, "__pydantic_extra__", None)
    if not entries or not allows_extras(struct):
        return {}
    declared = {path[0] for name, field in fields.items() for path in _paths_of(name, field)}
    return {key: part for key, part in entries.items() if key not in declared}


def _dataclass_of(
    cls: Any, fields: Mapping[str, Schema], values: dict[str, Any], original: Any
) -> Any:
    """Return an instance without running `__init__`, which may have other parameters."""
    instance = object.__new__(cls)
    if hasattr(instance, "__dict__"):
        # Computed fields may read attributes that are no fields.
        vars(instance).update(getattr(original, "__dict__", {}))
    for name, field in fields.items():
        value = values[name] if name in values else _default_of(field)
        set_field(instance, name, value)
    return instance


def _default_of(field: Schema) -> Any:
    schema = field["schema"]
    if "default_factory" in schema and not schema.get("default_factory_takes_data"):
        return schema["default_factory"]()
    return schema.get("default")


def _validator_of(schema: Schema, definitions: Collection[Schema]) -> Callable[[Any], Any] | None:
    from pydantic_core import SchemaError, SchemaValidator  # noqa: PLC0415

    with_definitions: Any = {
        "type": "definitions",
        "schema": schema,
        "definitions": list(definitions),
    }
    try:
        return SchemaValidator(with_definitions).validate_python
    except SchemaError:
        return None
