"""Gives the fields that a pydantic model has gained the values that a new model would get.

`model_construct` validates nothing. But a default may need that (`validate_default`), and a model
validator with `mode="after"` may fill a field in. So these two parts of the model's core schema run
for a stored value that lacks a field. Its stored fields are not validated, and keep their values.
"""

from contextlib import suppress
from copy import copy
from functools import lru_cache
from typing import Any

_ANYTHING = {"type": "any"}


class Completer:
    """Constructs the models of one class whose stored values lack the `missing` fields."""

    def __init__(self, cls: Any, missing: frozenset[str]) -> None:
        from pydantic_core import SchemaValidator  # noqa: PLC0415  # A model has imported it.

        self._cls = cls
        self._missing = missing
        schema = cls.__pydantic_core_schema__
        definitions = schema.get("definitions", [])
        by_reference = {definition["ref"]: definition for definition in definitions}
        after_functions = []
        config = None
        while schema["type"] != "model-fields":
            if schema["type"] == "function-after":
                after_functions.append(schema["function"])
            config = schema.get("config", config)
            schema = by_reference.get(schema.get("schema_ref")) or schema["schema"]
        fields = {
            name: {
                "type": "model-field",
                "schema": field["schema"] if name in missing else _ANYTHING,
            }
            for name, field in schema["fields"].items()
        }
        of_fields = {"type": "model-fields", "fields": fields, "model_name": cls.__name__}
        self._defaults = SchemaValidator(
            {"type": "definitions", "schema": of_fields, "definitions": definitions}, config
        )
        of_model: Any = _ANYTHING
        for function in reversed(after_functions):
            of_model = {"type": "function-after", "function": function, "schema": of_model}
        self._after = SchemaValidator(of_model, config)

    def construct(self, values: dict[str, Any]) -> Any:
        """Return a model into which the caller puts `values` again. An invalid default raises."""
        fields, _, _ = self._defaults.validate_python(values)
        model = self._cls.model_construct(set(values), **fields)
        # The validators get copies of the containers, so that they cannot change what was stored.
        for name, value in values.items():
            if type(value) in (list, dict, set):
                vars(model)[name] = copy(value)
        with suppress(Exception):  # A validator may reject an old value, or its own results.
            self._after.validate_python(model)
        model.model_fields_set.difference_update(self._missing)
        return model


find_completer = lru_cache(1024)(Completer)
