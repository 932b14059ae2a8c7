"""Chooses the protobuf type of each field of a request or reply, from its JSON Schema.

A scalar gets its protobuf type, a model becomes a nested message, and a list or dict of those
becomes a repeated field or a map. Anything else is a `google.protobuf.Value`, which holds any JSON.

Protobuf sends an empty list or a null like a field that was left out. If that difference matters to
the flow, the field is a `Value` too. An example is `tags: list[str] | None`.
"""

import json
import re
from collections.abc import Collection, Mapping
from dataclasses import dataclass
from typing import Any

from google.protobuf import descriptor_pb2

from holon_actors.typed_values.result_schema import COMPUTED, READ_AS, RESERVED

Field = descriptor_pb2.FieldDescriptorProto
_SCALARS = {
    "integer": Field.TYPE_INT64,
    "number": Field.TYPE_DOUBLE,
    "string": Field.TYPE_STRING,
    "boolean": Field.TYPE_BOOL,
}
_FORMATS = {
    "binary": Field.TYPE_BYTES,
    "duration": Field.TYPE_DOUBLE,  # seconds, as in JSON
}
_IDENTIFIER = re.compile(r"[A-Za-z_][A-Za-z0-9_]*")
_UNKNOWN = object()  # in place of a default, if the field is required or its schema shows none


def json_name(name: str) -> str:
    """Return the name that a field has in JSON. It must be the only one in its message."""
    return re.sub(r"_+(.?)", lambda match: match[1].upper(), name)


def names_fit(names: Collection[str]) -> bool:
    """Return whether one message can have fields with these names."""
    fit = all(_IDENTIFIER.fullmatch(name) for name in names)
    return fit and len({json_name(name) for name in names}) == len(names)


def _field_names(schemas: Mapping[str, Any]) -> list[str] | None:
    """Return the names of the fields for these properties, or None if no message can have them.

    A property may be read under one name and sent under another, as with pydantic's aliases. The
    names that are read decide whether there is a message, because existing clients were generated
    that way. If a sent name cannot be a field's name, it becomes the field's `json_name`.
    """
    read_as = [schema.get(READ_AS, name) for name, schema in schemas.items()]
    if not names_fit(read_as):
        return None
    if names_fit([name for name, schema in schemas.items() if RESERVED not in schema]):
        return list(schemas)
    return read_as


@dataclass(frozen=True, slots=True)
class _Type:
    """The protobuf type of a field."""

    number: int  # one of the `TYPE_...` constants of `Field`
    name: str = ""  # the full name, if the type is a message
    many: str = ""  # "list", "map", or "" for a single value


_VALUE = _Type(Field.TYPE_MESSAGE, ".google.protobuf.Value")


class FieldTypes:
    """Adds fields to a request or reply. The types of its flow are messages within it, each of
    them once, so that a type may refer to itself.
    """

    def __init__(self, package: str, root: Any, *, is_reply: bool = False) -> None:
        self._root = root
        self._path = f".{package}.{root.name}"
        self._is_reply = is_reply
        self.nullable: set[str] = set()  # full names of fields that are null if left out
        self.optional: set[str] = set()  # full names of fields that may be left out
        # Messages with computed fields, whose numbers a new field would change.
        self.with_computed_fields: list[str] = []
        self._definitions: Mapping[str, Any] = {}  # the latest definition of each name
        self._message_paths: dict[str, str] = {}  # paths of messages, by the text of their schemas
        # The names that are taken. A message named "google" would hide that package.
        self._names = {"google"}

    def add(self, schemas: Mapping[str, Any], required: Collection[str]) -> None:
        """Add fields by name, numbered in their order."""
        for name in schemas:
            self._names |= {name, _entry_name(name)}
        self._fill(self._root, self._path, schemas, required)

    def _fill(
        self, message: Any, path: str, schemas: Mapping[str, Any], required: Collection[str]
    ) -> None:
        """Add a field to `message` for each of `schemas`. `path` is the message's full name."""
        names = _field_names(schemas)
        assert names is not None
        oneofs = set(names)
        if any(schema.get(COMPUTED) for schema in schemas.values()):
            self.with_computed_fields.append(message.name)
        for number, (name, sent_as) in enumerate(zip(names, schemas, strict=True), 1):
            schema = schemas[sent_as]
            # A property that is never sent gets no field, but keeps its number.
            if RESERVED in schema:
                message.reserved_range.add(start=number, end=number + 1)
                continue
            field_type = self._type(schema, name, is_required=self._is_reply or name in required)
            if field_type.many == "map" and _entry_name(name) in schemas:
                # The message for the map's entries would collide with the name of a field.
                field_type = _VALUE
            field = message.field.add(name=name, number=number, label=Field.LABEL_OPTIONAL)
            field.type = field_type.number
            if sent_as != name:
                field.json_name = sent_as
            if field_type.name:
                field.type_name = field_type.name
            _, is_nullable = self._resolved(schema)
            if is_nullable:
                self.nullable.add(f"{path[1:]}.{name}")
            if sent_as not in required:
                self.optional.add(f"{path[1:]}.{name}")
            if field_type.many:
                field.label = Field.LABEL_REPEATED
            if field_type.many == "map":
                _add_entry(message, path, field)
            elif not field_type.many and field_type.number != Field.TYPE_MESSAGE:
                # An optional field tells a zero that was sent from a parameter that was left out.
                field.proto3_optional = True
                field.oneof_index = len(message.oneof_decl)
                message.oneof_decl.add(name=_unused(f"_{name}", oneofs, "X{}"))

    def _type(self, schema: Any, name: str, *, is_required: bool) -> _Type:
        """Return the type of a field: a `Value` if a field that is left out would be ambiguous."""
        kind, is_nullable = self._resolved(schema)
        field_type = self._single(kind, name) or self._many(kind, name)
        if field_type is None:
            return _VALUE
        default = _UNKNOWN if is_required else schema.get("default", _UNKNOWN)
        if field_type.many:
            # An unknown default comes from a factory, which validation calls for an omitted field.
            is_unambiguous = not is_nullable and (default is _UNKNOWN or _is_empty(default))
        else:
            is_unambiguous = not is_nullable or default is _UNKNOWN or default is None
        return field_type if is_unambiguous else _VALUE

    def _single(self, kind: Mapping[str, Any], name: str) -> _Type | None:
        """Return the type of a scalar or an object with known fields."""
        json_type = kind.get("type")
        if json_type == "string" and kind.get("format") in _FORMATS:
            return _Type(_FORMATS[kind["format"]])
        if type(json_type) is str and json_type in _SCALARS:
            return _Type(_SCALARS[json_type])
        fields = kind.get("properties")
        if json_type != "object" or not fields or kind.get("additionalProperties"):
            return None
        if _field_names(fields) is None:
            return None
        return _Type(Field.TYPE_MESSAGE, self._message(kind, name))

    def _many(self, kind: Mapping[str, Any], name: str) -> _Type | None:
        """Return the type of a list or a dict, or None if its items may be null or have no type."""
        if kind.get("type") == "array":
            many = "list"
            items = kind.get("items")
        elif kind.get("type") == "object":
            many = "map"
            items = kind.get("additionalProperties")
        else:
            return None
        if not isinstance(items, dict) or "prefixItems" in kind or kind.get("properties"):
            return None
        item, is_nullable = self._resolved(items)
        item_type = None if is_nullable else self._single(item, name)
        return None if item_type is None else _Type(item_type.number, item_type.name, many)

    def _message(self, schema: Mapping[str, Any], field: str) -> str:
        """Return the full name of the message for an object's schema. Adds it if it is new."""
        identity = json.dumps([schema, self._reached(schema, {})], sort_keys=True, default=str)
        if identity not in self._message_paths:
            title = str(schema.get("title", ""))
            title = re.sub(r"\W+", "_", title, flags=re.ASCII) or field
            name = _unused(title if _IDENTIFIER.fullmatch(title) else field, self._names, "{}_")
            nested = self._root.nested_type.add(name=name)
            path = self._message_paths[identity] = f"{self._path}.{name}"
            self._fill(nested, path, schema["properties"], schema.get("required", ()))
        return self._message_paths[identity]

    def _reached(self, schema: Any, reached: dict[str, Any]) -> dict[str, Any]:
        """Add the definitions that a schema refers to, directly or not, to `reached`.

        They are part of a type's identity, because a name may mean something else in the next
        parameter.
        """
        if isinstance(schema, dict):
            _, _, name = str(schema.get("$ref", "")).rpartition("/")
            if name in self._definitions and name not in reached:
                reached[name] = self._definitions[name]
                self._reached(reached[name], reached)
            for key, part in schema.items():
                if key != "$defs":
                    self._reached(part, reached)
        elif isinstance(schema, list):
            for part in schema:
                self._reached(part, reached)
        return reached

    def _resolved(self, schema: Any) -> tuple[Mapping[str, Any], bool]:
        """Return what a schema refers to, without null, and whether null is allowed."""
        is_nullable = False
        while True:
            if "$defs" in schema:
                self._definitions = {**self._definitions, **schema["$defs"]}
            if "$ref" in schema:
                _, _, name = schema["$ref"].rpartition("/")
                schema = self._definitions.get(name, {})
                continue
            choices = schema.get("anyOf", ())
            not_null = [choice for choice in choices if choice.get("type") != "null"]
            is_nullable |= len(not_null) < len(choices)
            if len(not_null) != 1:
                return schema, is_nullable
            schema = not_null[0]


def _add_entry(message: Any, path: str, field: Any) -> None:
    """Turn `field` into a map from strings to its present type.

    In protobuf, a map is a repeated field of a nested message with a key and a value.
    """
    entry = message.nested_type.add(name=_entry_name(field.name))
    entry.options.map_entry = True
    entry.field.add(name="key", number=1, label=Field.LABEL_OPTIONAL, type=Field.TYPE_STRING)
    value = entry.field.add(name="value", number=2, label=Field.LABEL_OPTIONAL, type=field.type)
    if field.type_name:
        value.type_name = field.type_name
    field.type = Field.TYPE_MESSAGE
    field.type_name = f"{path}.{entry.name}"


def _entry_name(field: str) -> str:
    """Return the name of the message for a map's entries: `UserIdsEntry` for `user_ids`."""
    name = json_name(field)
    return f"{name[:1].upper()}{name[1:]}Entry"


def _unused(name: str, names: set[str], change: str) -> str:
    """Return a name that is not in `names`, and add it to them.

    While the name is taken, the template `change` is applied to it, such as "{}_".
    """
    while name in names:
        name = change.format(name)
    names.add(name)
    return name


def _is_empty(default: Any) -> bool:
    return isinstance(default, list | tuple | dict | set | frozenset) and not default
