"""The JSON Schema of results. Imports pydantic.

Results leave in a form that can be read again, so the schema is that for validation. But a model
also writes its computed fields, and leaves out those that it excludes.
"""

from __future__ import annotations

from typing import Any

from pydantic.errors import PydanticUserError
from pydantic.json_schema import GenerateJsonSchema

__all__ = ["ResultSchema"]


class ResultSchema(GenerateJsonSchema):
    """A `schema_generator` for the types of results."""

    def field_is_required(self, field: Any, total: bool) -> bool:
        """Make excluded fields optional. They stay, as gRPC numbers the fields in their order."""
        is_excluded = field["type"] == "model-field" and field.get("serialization_exclude")
        return not is_excluded and super().field_is_required(field, total)

    def model_fields_schema(self, schema: Any) -> dict[str, Any]:
        """Add the computed fields after the others."""
        made = super().model_fields_schema(schema)
        for field in schema.get("computed_fields", ()):
            try:
                computed = self.generate_inner(field)
            except PydanticUserError:
                computed = {}
            made["properties"][field["property_name"]] = computed
        return made
