"""Generates the JSON Schemas of results.

pydantic's own schemas differ from what Holon sends, so each class here adjusts its generator for
one purpose: `ResultSchema` for `flow.output_schema()`, `NumberedSchema` for gRPC, and `SentSchema`
for the JSON of `ResultEncoder`. This module imports pydantic, so others import it late.
"""

from collections.abc import Mapping
from typing import Any

from pydantic import ByteSize
from pydantic.errors import PydanticUserError
from pydantic.json_schema import GenerateJsonSchema

from holon_actors.typed_values.result_rules import BASE64, is_users
from holon_actors.util.values.core_schemas import named_fields

COMPUTED = "x-computed"  # This key marks a computed field.
RESERVED = "x-reserved"  # This key marks a property that is never sent.
# This key has the name of a property in an input, if a result has it under another name.
READ_AS = "x-read-as"


class ResultSchema(GenerateJsonSchema):
    """Describes a result as pydantic would validate it, and adds the computed fields of models."""

    def field_is_required(self, field: Any, total: bool) -> bool:
        """Make excluded fields optional."""
        is_excluded = field["type"] == "model-field" and field.get("serialization_exclude")
        return not is_excluded and super().field_is_required(field, total)

    def model_fields_schema(self, schema: Any) -> dict[str, Any]:
        """Add the computed fields after the others."""
        described = super().model_fields_schema(schema)
        for field in schema.get("computed_fields", ()):
            described["properties"][field["property_name"]] = self._computed(field)
        return described

    def _computed(self, field: Any) -> dict[str, Any]:
        try:
            return self.generate_inner(field)
        except PydanticUserError:
            return {}


class NumberedSchema(ResultSchema):
    """Describes a result for gRPC, which numbers properties in their order.

    The order and the types are those of `ResultSchema`, because existing clients were generated
    from that schema. The names are those that are sent, and a serializer's return annotation
    replaces the type of its field.
    """

    def generate_inner(self, schema: Any) -> dict[str, Any]:
        """Follow the return annotation of a serializer, unless it is vaguer than the fields."""
        serializer = schema.get("serialization", {})
        has_users_serializer = is_users(serializer) and not _is_byte_size(schema)
        returned = serializer.get("return_schema") if has_users_serializer else None
        is_struct = schema["type"] in ("model", "dataclass", "typed-dict", "definition-ref")
        vague_types = ("any", "dict") if is_struct else ("any",)
        if returned is None or returned["type"] in vague_types:
            return super().generate_inner(schema)
        described = super().generate_inner(returned)
        if "ref" in schema:  # Other schemas may refer to this one by its name.
            return super().generate_inner(returned | {"ref": schema["ref"]})
        if schema["type"] == "nullable" and serializer.get("when_used", "").endswith("unless-none"):
            return {"anyOf": [described, {"type": "null"}]}
        return described

    def model_fields_schema(self, schema: Any) -> dict[str, Any]:
        """Describe the fields of a model."""
        described = GenerateJsonSchema.model_fields_schema(self, schema)
        return self._as_sent(described, schema)

    def typed_dict_schema(self, schema: Any) -> dict[str, Any]:
        """Describe the keys of a typed dict."""
        return self._as_sent(super().typed_dict_schema(schema), schema)

    def dataclass_args_schema(self, schema: Any) -> dict[str, Any]:
        """Describe the fields of a dataclass."""
        return self._as_sent(super().dataclass_args_schema(schema), schema)

    def _as_sent(self, described: dict[str, Any], struct: Mapping[str, Any]) -> dict[str, Any]:
        """Return a struct's schema with the names that are sent. A field that is never sent keeps
        its place, so that the later fields keep their numbers.
        """
        properties = {}
        by_input_name = described.get("properties", {})
        for name, field in named_fields(struct).items():
            read_as = next((key for key in _input_names(name, field) if key in by_input_name), None)
            if read_as is None:
                continue
            sent_as = field.get("serialization_alias") or name
            field_schema = by_input_name[read_as]
            if field.get("serialization_exclude") or field.get("init_only"):
                # The placeholder has another name, as a different field may be sent under this one.
                sent_as = f"{read_as} (reserved)"
                field_schema = {RESERVED: True}
            if sent_as != read_as:
                field_schema = field_schema | {READ_AS: read_as}
            properties[sent_as] = field_schema
        for field in struct.get("computed_fields", ()):
            name = field["property_name"]
            computed = self._computed(field) | {COMPUTED: True, READ_AS: name}
            properties[field.get("alias") or name] = computed
        return described | {"properties": properties, "required": []}


def _is_byte_size(schema: Mapping[str, Any]) -> bool:
    """Return whether a schema is that of `ByteSize`, whose own serializer is the built-in `int`."""
    validator = schema["function"].get("function") if "function" in schema else None
    is_own = schema["serialization"]["function"] is int
    return is_own and getattr(validator, "__self__", None) is ByteSize


def _input_names(name: str, field: Mapping[str, Any]) -> list[Any]:
    """Return the keys under which an input may have a field: its aliases, then its name."""
    alias = field.get("validation_alias")
    if isinstance(alias, list):
        paths = (path for path in alias if isinstance(path, list))
        keys = [path[0] for path in paths if len(path) == 1]
        return [*keys, name]
    return [alias, name]


class SentSchema(GenerateJsonSchema):
    """Describes the JSON that `ResultEncoder` writes, from its `sent_schema`, in pydantic's mode
    "serialization".
    """

    def ser_schema(self, schema: Any) -> dict[str, Any] | None:
        """Allow any value where a serializer has no return annotation."""
        if "return_schema" not in schema and is_users(schema):
            return {}
        return super().ser_schema(schema)

    def bytes_schema(self, schema: Any) -> dict[str, Any]:
        """Describe bytes as the text that is sent."""
        if schema.get("metadata", {}).get(BASE64):
            return {"type": "string", "contentEncoding": "base64"}
        kind = super().bytes_schema(schema).get("format")
        if kind == "base64url":
            return {"type": "string", "contentEncoding": kind}
        return {"type": "string"}

    def decimal_schema(self, schema: Any) -> dict[str, Any]:
        """Describe a decimal as text, which may have an exponent."""
        return {"type": "string"}

    def timedelta_schema(self, schema: Any) -> dict[str, Any]:
        """Describe a duration: outside of models it is seconds."""
        is_seconds = "serialization" in schema and not is_users(schema["serialization"])
        return {"type": "number"} if is_seconds else super().timedelta_schema(schema)

    def handle_invalid_for_json_schema(self, schema: Any, error_info: str) -> dict[str, Any]:
        """Allow any value for a class that pydantic does not know, such as an array."""
        return {}
