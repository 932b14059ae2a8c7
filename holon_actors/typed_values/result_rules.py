"""Rewrites the core schema of a result's type into the one by which pydantic-core serializes it.

Within a pydantic model, pydantic's own rules hold. Outside of one, values keep the forms that they
have in `to_json.py`: a `timedelta` is seconds, bytes are base64, and a set is sorted. So a type
that is used in both places has two definitions.

A *core schema* is the nested dicts into which pydantic translates a type hint. A *definition* is a
named part of it, to which other parts refer. A *struct* is a model, a dataclass or a typed dict. To
*fit* a result is to copy it into its declared classes (see `result_fitting`). *Marked text* stands
for bytes until the JSON is written.
"""

from collections.abc import Callable
from datetime import datetime, time, timedelta
from functools import partial
from typing import Any

from holon_actors.typed_values.json_structs import ANY
from holon_actors.typed_values.pydantic_private import build_serializer
from holon_actors.typed_values.served_values import marked
from holon_actors.util.values.core_schemas import schemas_in, with_parts

Schema = dict[str, Any]

# This key in the metadata of a schema says that its bytes are sent as base64.
BASE64 = "holon_base64"
# The prefix for the name of a definition that is used outside of models.
_OUTSIDE = "outside."
_STRUCTS = frozenset({"model", "dataclass", "typed-dict"})
# Schemas of these types take any value.
_OPEN = frozenset({"any", "callable", "function-plain", "is-subclass"})
# The types that Holon writes itself outside of models, each with its Python classes.
_OWN_FORMS: dict[str, Any] = {
    "bytes": (bytes, bytearray, memoryview),
    "datetime": datetime,
    "time": time,
    "timedelta": timedelta,
    "set": (set, frozenset),
    "frozenset": (set, frozenset),
}


class ResultRules:
    """Rewrites the core schema `declared`. The attribute `schema` is the result.

    `untyped` returns the JSON form of a value by its own type. With `keeps_bytes`, bytes in a model
    that are no UTF-8 are marked and not an error, and NaN and infinities stay as they are.

    `write_part` writes unions with structs and computed fields in place of pydantic, which would
    write all fields of a value that does not fit exactly. It gets a schema, its config and a value.
    """

    def __init__(
        self,
        declared: Any,
        untyped: Callable[[Any], Any],
        *,
        keeps_bytes: bool = False,
        write_part: Callable[[Schema, Any, Any], Any] | None = None,
    ) -> None:
        self._write_part = write_part
        self._untyped = untyped
        self._keeps_bytes = keeps_bytes
        # False if writing a result by its own type gives the same JSON as pydantic, and is no
        # slower.
        self.needs_pydantic = False
        # True if the output may have marked text (see `served_values.marked`).
        self.has_bytes = False
        # True if every result must be fitted, as pydantic would not notice one that does not fit.
        self.needs_fitting = False
        # The definitions of the declared schema, by name.
        self._given = {
            definition["ref"]: definition for definition in declared.get("definitions", ())
        }
        # The rewritten definitions, by their new names.
        self._made: dict[str, Schema] = {}
        # The config of the model around the schema that is being rewritten.
        self._config: Any = None
        declared_root = declared["schema"] if self._given else declared
        root = self._rewritten(declared_root, in_model=False)
        definitions = list(self._made.values())
        with_definitions = {"type": "definitions", "schema": root, "definitions": definitions}
        self.schema: Schema = with_definitions if definitions else root

    def serializer(self, part: Any = None, config: Any = None) -> Any:
        """Return pydantic's `SchemaSerializer` for the whole schema, or for a part of it."""
        schema: Any = self.schema
        if part is not None:
            schema = schema | {"schema": part} if self._made else part
        if self._keeps_bytes:
            config = {**(config or {}), "ser_json_inf_nan": "constants"}
        return build_serializer(schema, config)

    def _rewritten(self, schema: Schema, in_model: bool) -> Schema:
        """Return a schema and its parts rewritten, and update the flags of this object."""
        if _is_sequence(schema):
            # pydantic's serializer for a `Sequence` leaves some classes as they are, so use a
            # list's.
            ref = {"ref": schema["ref"]} if "ref" in schema else {}
            schema = schema["json_schema"] | ref
        kind = schema["type"]
        if kind == "definition-ref":
            rewritten: Schema = schema | {
                "schema_ref": self._defined(schema["schema_ref"], in_model)
            }
        else:
            in_model = in_model or kind == "model"
            before = self._config
            if kind == "model":
                self._config = schema.get("config")
            rewrite = partial(self._rewritten, in_model=in_model)
            rewritten = dict(with_parts(_simplified(schema), rewrite))
            self._config = before
            if "ref" in rewritten and not in_model:
                rewritten["ref"] = _OUTSIDE + rewritten["ref"]
        is_floats = kind == "list" and schema.get("items_schema", ANY)["type"] == "float"
        self.needs_pydantic |= kind in _STRUCTS or is_floats or "serialization" in schema
        if kind == "typed-dict-field" and "validation_alias" in schema:
            self.needs_fitting = True  # pydantic would drop a value that is under the alias
        if rewritten["type"] == "union":
            self._order_choices(rewritten)
        if "serialization" in schema:
            rewritten["serialization"] = self._of_serializer(schema["serialization"], in_model)
        elif (function := self._function_for(schema, in_model)) is not None:
            rewritten["serialization"] = {"type": "function-plain", "function": function}
            if kind == "bytes" and not in_model:
                rewritten["metadata"] = {**rewritten.get("metadata", {}), BASE64: True}
        if kind == "computed-field" and _has_rules(schema["return_schema"]):
            rewritten["return_schema"] = self._written_apart(rewritten["return_schema"], ANY)
        elif "choices" in schema and _has_rules(schema["choices"]):
            rewritten = self._union_written_apart(rewritten)
        return rewritten

    def _written_apart(self, schema: Schema, outer: Any) -> Schema:
        """Return `outer` with a serializer that calls `write_part` for `schema`. Without a
        `write_part`, return `schema`.
        """
        if self._write_part is None:
            return schema
        function = partial(self._write_part, schema, self._config)
        return {**outer, "serialization": {"type": "function-plain", "function": function}}

    def _union_written_apart(self, union: Schema) -> Schema:
        """Let `write_part` write a union. If the union has a serializer, that is possible only
        within one that wraps the default serialization.
        """
        serializer = union.get("serialization")
        if serializer is None:
            return self._written_apart(union, union)
        if serializer["type"] != "function-wrap" or "schema" in serializer:
            return union
        bare = {key: part for key, part in union.items() if key not in ("serialization", "ref")}
        return union | {"serialization": serializer | {"schema": self._written_apart(bare, bare)}}

    def _defined(self, ref: str, in_model: bool) -> str:
        """Rewrite a definition once, and return its name."""
        definition = self._given[ref]
        in_model = in_model or self._struct_in(definition).get("type") == "model"
        name = ref if in_model else _OUTSIDE + ref
        if name not in self._made:
            self._made[name] = (
                definition  # This placeholder ends the recursion of a recursive type.
            )
            self._made[name] = self._rewritten(definition, in_model) | {"ref": name}
        return name

    def _of_serializer(self, serializer: Schema, in_model: bool) -> Schema:
        """Rewrite the schemas in a serializer, such as that of the items of a `deque`."""
        parts = {
            key: self._rewritten(serializer[key], in_model or key == "return_schema")
            for key in ("schema", "return_schema")
            if key in serializer
        }
        return serializer | parts

    def _function_for(self, schema: Schema, in_model: bool) -> Callable[[Any], Any] | None:
        """Return what writes a value in place of pydantic, or None."""
        kind = schema["type"]
        if in_model:
            is_utf8 = (self._config or {}).get("ser_json_bytes", "utf8") == "utf8"
            if kind != "bytes" or not self._keeps_bytes or not is_utf8:
                return None
            self.has_bytes = True
            return partial(_write_instance, _OWN_FORMS["bytes"], _text_or_marked)
        if "items_schema" in schema and _has_rules(schema["items_schema"]):
            return None
        classes = schema["cls"] if kind == "is-instance" else _OWN_FORMS.get(kind)
        if classes is None and kind not in _OPEN:
            return None
        self.has_bytes |= kind not in ("datetime", "time", "timedelta")
        if classes is None:
            return self._untyped
        return partial(_write_instance, classes, self._untyped)

    def _order_choices(self, union: Schema) -> None:
        """Put the members with more fields first. pydantic takes the first member that accepts a
        value, and a smaller one accepts a subclass, or a dict with further keys, too.
        """

        def size(choice: Any) -> int:
            schema = choice[0] if isinstance(choice, tuple) else choice
            # pydantic may pick a member that takes any value, and so write all fields.
            self.needs_fitting |= schema["type"] in _OPEN
            struct = self._struct_in(schema)
            while "fields" not in struct and "schema" in struct:
                struct = struct["schema"]
            return len(struct.get("fields", ()))

        union["choices"] = sorted(union["choices"], key=size, reverse=True)

    def _struct_in(self, schema: Schema) -> Schema:
        """Return the model, dataclass or typed dict behind references and validators, or {}."""
        while schema["type"] not in _STRUCTS:
            if schema["type"] == "definition-ref":
                schema = self._given[schema["schema_ref"].removeprefix(_OUTSIDE)]
            elif schema["type"] in ("function-after", "function-before", "function-wrap"):
                schema = schema["schema"]
            else:
                return {}
        return schema


def is_users(serializer: Schema) -> bool:
    """Return whether the `serialization` of a schema calls a function that the user has written."""
    function = serializer.get("function")
    module = getattr(getattr(function, "func", function), "__module__", None) or ""
    return function is not None and not module.startswith(("pydantic.", "holon_actors."))


def _is_sequence(schema: Schema) -> bool:
    serializer = schema.get("serialization")
    if schema["type"] != "json-or-python" or serializer is None or is_users(serializer):
        return False
    return bool(schema["json_schema"]["type"] == "list")


def _simplified(schema: Schema) -> Schema:
    """Replace the schema of an iterator by that of a list, and that of a named tuple by that of a
    tuple. With the originals, pydantic would write values of any type.
    """
    if schema["type"] == "generator":
        return {"type": "list", "items_schema": schema.get("items_schema", ANY)}
    if schema["type"] == "call" and "arguments_schema" in schema["arguments_schema"]:
        # These are the fields of a named tuple.
        arguments = schema["arguments_schema"]["arguments_schema"]
        ref = {"ref": schema["ref"]} if "ref" in schema else {}
        return {
            "type": "tuple",
            "items_schema": [argument["schema"] for argument in arguments],
            **ref,
        }
    return schema


def _has_rules(schema: Any) -> bool:
    """Return whether a part of a schema has fields or a serializer."""
    kinds = (*_STRUCTS, "definition-ref")
    return any(part["type"] in kinds or "serialization" in part for part in schemas_in(schema))


def _write_instance(classes: Any, write: Callable[[Any], Any], value: Any) -> Any:
    """Return `write(value)` if the value is an instance of `classes`, and raise otherwise."""
    if not isinstance(value, classes):
        from pydantic_core import PydanticSerializationUnexpectedValue  # noqa: PLC0415

        raise PydanticSerializationUnexpectedValue("another type")  # a union tries its next member
    return write(value)


def _text_or_marked(data: bytes) -> str:
    try:
        return bytes(data).decode()
    except UnicodeDecodeError:
        return marked(data)
