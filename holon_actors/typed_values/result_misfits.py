"""Finds the part of a result that contradicts its declared type, and so must not be sent.

The type says which fields a caller may see. If a flow returns a page in place of a list, or a user
in place of a bool, it says nothing about that value, and all of its fields would be sent.

Only fields matter here, so a scalar of another type passes. So does any value under a type that
leaves its fields open: `Any`, a `TypeVar`, a protocol, a plain class, or a user's serializer.

A *struct* is a model, a dataclass or a typed dict. A *core schema* is the nested dicts into which
pydantic translates a type hint.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import is_dataclass
from enum import Enum
from typing import Any

from holon_actors.errors import ResultNotJson
from holon_actors.typed_values.json_structs import ANY
from holon_actors.typed_values.responses import Response
from holon_actors.typed_values.result_fitting import ResultFitting, allows_extras
from holon_actors.typed_values.result_rules import is_users
from holon_actors.util.values.core_schemas import choices_of, item_schemas, schemas_in

Schema = Mapping[str, Any]
Misfit = tuple[str, Any]  # the path to a part of a result, and that part

CONTRADICTION = "contradicts the return hint"

_SCALARS = frozenset({str, int, float, bool, type(None)})
_STRUCTS = frozenset({"model", "dataclass", "typed-dict"})
_COLLECTIONS = frozenset({"list", "tuple", "named-tuple", "set", "frozenset", "deque"})
_WITHOUT_FIELDS = frozenset(
    {"none", "bool", "int", "float", "decimal", "str", "bytes", "literal", "enum", "uuid", "url"}
    | {"date", "time", "datetime", "timedelta"}
)
_SEQUENCES = (list, tuple, set, frozenset, deque)


class MisfitSearch:
    """Checks results against one core schema. Their structs must have been fitted to it."""

    def __init__(self, fitting: ResultFitting) -> None:
        self._fitting = fitting
        self._decisive: dict[int, Schema] = {}  # see `_decisive_part`, by the id of a schema
        root = fitting.innermost(fitting.root)
        classes = {
            "dict": dict,
            "list": list,
            "model": root.get("cls"),
            "dataclass": root.get("cls"),
        }
        self._root_class = classes.get(root["type"])

    def check(self, value: Any, schema: Schema | None = None) -> None:
        """Raise `ResultNotJson` if a value contradicts the schema, or the given part of it."""
        cls = type(value)
        if schema is None and cls is self._root_class:  # A shortcut for a result of scalars.
            if cls is list:
                parts = value
            else:
                parts = (value if cls is dict else getattr(value, "__dict__", {})).values()
            if parts and _SCALARS.issuperset(map(type, parts)):
                return
        try:
            misfit = self._find(schema or self._fitting.root, value)
        except RecursionError:  # The encoder reports a value that contains itself.
            return
        if misfit is not None:
            path, part = misfit
            raise ResultNotJson(
                f"${path}",
                f"a {type(part).__name__} {CONTRADICTION}, which says what may be sent:"
                " correct the hint, or raise Rejected for an error",
            )

    def _decisive_part(self, schema: Schema) -> Schema:
        """Return the schema behind references and validators, or `ANY` if a serializer of the
        user's decides what is sent.
        """
        layers = list(self._fitting.layers_of(schema))
        if layers[-1]["type"] in ("model", "dataclass"):
            serialized = [*layers, layers[-1]["schema"]]
        else:
            serialized = layers
        is_open = any(is_users(layer.get("serialization", {})) for layer in serialized)
        decisive = self._decisive[id(schema)] = ANY if is_open else layers[-1]
        return decisive

    def _find(self, schema: Schema, value: Any) -> Misfit | None:
        if type(value) in _SCALARS:
            return None
        if type(value) is Response:
            return self._find(schema, value.value)
        schema = self._decisive.get(id(schema)) or self._decisive_part(schema)
        kind = schema["type"]
        if kind in _STRUCTS:
            return self._in_struct(schema, value)
        if kind == "dict":
            return self._in_mapping(schema.get("values_schema", ANY), value)
        if kind in _COLLECTIONS:
            return self._in_collection(schema, value)
        if "choices" in schema:
            fits = any(self._find(choice, value) is None for choice in choices_of(schema))
            return None if fits else ("", value)
        return ("", value) if kind in _WITHOUT_FIELDS and _has_fields(value) else None

    def _in_all(self, schema: Schema, values: Iterable[Any]) -> Misfit | None:
        """Search the items of a container. The path leaves out keys, which may be private too."""
        if schema["type"] == "any" or _SCALARS.issuperset(map(type, values)):
            return None
        for value in values:
            misfit = self._find(schema, value)
            if misfit is not None:
                return _below("[*]", misfit)
        return None

    def _in_struct(self, schema: Schema, value: Any) -> Misfit | None:
        is_dict = schema["type"] == "typed-dict"
        cls: Any = dict if is_dict else schema["cls"]
        if not isinstance(value, cls):
            if type(value) is list and all(map(_has_fields, value)):  # Each one has been fitted.
                return self._in_all(schema, value)
            # A tuple here is a row, whose values are fields without their names.
            return ("", value) if isinstance(value, _SEQUENCES) or _has_fields(value) else None
        if schema.get("root_model"):
            return self._find(schema["schema"], value.root)
        parts = value if is_dict else getattr(value, "__dict__", None)
        if not is_dict and parts and _SCALARS.issuperset(map(type, parts.values())):
            return None
        fields = self._fitting.fields_of(schema)
        if is_dict and not (value.keys() <= fields.keys() or allows_extras(schema)):
            return "", value
        for name, field in fields.items():
            part = parts.get(name) if parts else getattr(value, name, None)
            if type(part) not in _SCALARS and not field.get("serialization_exclude"):
                misfit = self._find(field["schema"], part)
                if misfit is not None:
                    return _below(f".{name}", misfit)
        return None

    def _in_mapping(self, values_schema: Schema, value: Any) -> Misfit | None:
        if type(value) is dict or isinstance(value, Mapping):
            return self._in_all(values_schema, value.values())
        # A struct is sent like a dict, and such a hint allows all keys. But nothing would cut the
        # struct's values to the declared ones.
        kinds = {part["type"] for part in schemas_in(values_schema)}
        is_like_dict = _is_struct(value) and kinds.isdisjoint({*_STRUCTS, "definition-ref"})
        return None if is_like_dict or not _has_fields(value) else ("", value)

    def _in_collection(self, schema: Schema, value: Any) -> Misfit | None:
        if not isinstance(value, _SEQUENCES):
            if not _has_fields(value):
                return None
            # One struct in place of a list has been fitted like an item.
            item = schema.get("items_schema", ANY) if schema["type"] == "list" else ANY
            is_fitted = self._fitting.innermost(item)["type"] in _STRUCTS
            return self._find(item, value) if is_fitted else ("", value)
        if schema["type"] not in ("tuple", "named-tuple"):
            return self._in_all(schema.get("items_schema", ANY), value)
        places = schema.get("items_schema") or schema.get("fields")
        for index, (item, part) in enumerate(
            zip(item_schemas(schema, len(value)), value, strict=False)
        ):
            # An item beyond the declared ones has no type at all.
            is_extra = places and index >= len(places) and schema.get("variadic_item_index") is None
            misfit = ("", part) if is_extra and _has_fields(part) else self._find(item, part)
            if misfit is not None:
                return _below(f"[{index}]", misfit)
        return None


def _below(step: str, misfit: Misfit) -> Misfit:
    path, part = misfit
    return step + path, part


def _is_struct(value: Any) -> bool:
    cls = type(value)
    return (is_dataclass(cls) or hasattr(cls, "model_dump")) and not isinstance(value, Enum)


def _has_fields(value: Any) -> bool:
    """Return whether a value is written as a JSON object that is not empty, or contains one."""
    if isinstance(value, _SEQUENCES):
        return not _SCALARS.issuperset(map(type, value)) and any(map(_has_fields, value))
    if getattr(type(value), "__pydantic_root_model__", False):
        return _has_fields(value.root)
    return bool(value) if isinstance(value, Mapping) else _is_struct(value)
