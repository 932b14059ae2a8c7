"""The JSON Schemas of results: each class is a `schema_generator` of pydantic, which it imports."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from pydantic import ByteSize
from pydantic.errors import PydanticUserError
from pydantic.json_schema import GenerateJsonSchema

from holon_actors.typed_values.result_rules import BASE64, is_users

COMPUTED = "x-computed"  # marks a computed field
RESERVED = "x-reserved"  # marks a property that is never sent
READ_AS = "x-read-as"  # the name of a property in an input, if it is sent under another


class ResultSchema(GenerateJsonSchema):
    """Describes a result as it is read again, with the computed fields of models."""

    def field_is_required(self, field: Any, total: bool) -> bool:
        """Make excluded fields optional."""
        is_excluded = field["type"] == "model-field" and field.get("serialization_exclude")
        return not is_excluded and super().field_is_required(field, total)

    def model_fields_schema(self, schema: Any) -> dict[str, Any]:
        """Add the computed fields after the others."""
        made = super().model_fields_schema(schema)
        for field in schema.get("computed_fields", ()):
            made["properties"][field["property_name"]] = self._computed(field)
        return made

    def _computed(self, field: Any) -> dict[str, Any]:
        try:
            return self.generate_inner(field)
        except PydanticUserError:
            return {}


class NumberedSchema(ResultSchema):
    """Describes a result for gRPC, which numbers properties in their order.

    Order and types are those of `ResultSchema`, by which clients have been generated. The names are
    those that are sent, and a serializer's return annotation replaces the type of its field.
    """

    def generate_inner(self, schema: Any) -> dict[str, Any]:
        """Follow the return annotation of a serializer, unless it is vaguer than the fields."""
        serializer = schema.get("serialization", {})
        is_followed = is_users(serializer) and not _is_byte_size(schema)
        returned = serializer.get("return_schema") if is_followed else None
        is_record = schema["type"] in ("model", "dataclass", "typed-dict", "definition-ref")
        if returned is None or returned["type"] in (("any", "dict") if is_record else ("any",)):
            return super().generate_inner(schema)
        made = super().generate_inner(returned)
        if "ref" in schema:  # others may refer to it
            return super().generate_inner(returned | {"ref": schema["ref"]})
        if schema["type"] == "nullable" and serializer.get("when_used", "").endswith("unless-none"):
            return {"anyOf": [made, {"type": "null"}]}
        return made

    def model_fields_schema(self, schema: Any) -> dict[str, Any]:
        """Describe the fields of a model."""
        made = GenerateJsonSchema.model_fields_schema(self, schema)
        return self._as_sent(made, schema["fields"].items(), schema)

    def typed_dict_schema(self, schema: Any) -> dict[str, Any]:
        """Describe the keys of a typed dict."""
        return self._as_sent(super().typed_dict_schema(schema), schema["fields"].items(), schema)

    def dataclass_args_schema(self, schema: Any) -> dict[str, Any]:
        """Describe the fields of a dataclass."""
        fields = [(field["name"], field) for field in schema["fields"]]
        return self._as_sent(super().dataclass_args_schema(schema), fields, schema)

    def _as_sent(
        self, made: dict[str, Any], fields: Iterable[tuple[str, Any]], record: Mapping[str, Any]
    ) -> dict[str, Any]:
        properties, given = {}, made.get("properties", {})
        for name, field in fields:
            read_as = next((key for key in _input_names(name, field) if key in given), None)
            if read_as is not None:
                sent_as, each = field.get("serialization_alias") or name, given[read_as]
                if field.get("serialization_exclude") or field.get("init_only"):
                    # Another field may be sent under its name.
                    sent_as, each = f"{read_as} (reserved)", {RESERVED: True}
                properties[sent_as] = each if sent_as == read_as else each | {READ_AS: read_as}
        for field in record.get("computed_fields", ()):
            name = field["property_name"]
            computed = self._computed(field) | {COMPUTED: True, READ_AS: name}
            properties[field.get("alias") or name] = computed
        return made | {"properties": properties, "required": []}


def _is_byte_size(schema: Mapping[str, Any]) -> bool:
    """Return whether a schema is that of `ByteSize`, whose own serializer is the built-in `int`."""
    validator = schema["function"].get("function") if "function" in schema else None
    is_own = schema["serialization"]["function"] is int
    return is_own and getattr(validator, "__self__", None) is ByteSize


def _input_names(name: str, field: Mapping[str, Any]) -> list[Any]:
    alias = field.get("validation_alias")
    if isinstance(alias, list):
        return [*(path[0] for path in alias if isinstance(path, list) and len(path) == 1), name]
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
        return {"type": "string"} | ({"contentEncoding": kind} if kind == "base64url" else {})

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
