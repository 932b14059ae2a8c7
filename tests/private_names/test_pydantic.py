"""The private parameter of pydantic that `typed_values` passes. Only with `_use_prebuilt=False`
does a changed schema of a model take effect.
"""

from __future__ import annotations

from typing import Any

import pytest
from pydantic import VERSION, BaseModel
from pydantic_core import SchemaValidator, core_schema

from holon_actors.typed_values.pydantic_private import build_serializer, build_validator


class Order(BaseModel):
    amount: int


def order_with(amount: Any) -> Any:
    fields = core_schema.model_fields_schema({"amount": core_schema.model_field(amount)})
    return core_schema.model_schema(Order, fields)


def test_a_validator_ignores_the_one_that_a_model_was_defined_with() -> None:
    validator = build_validator(order_with(core_schema.str_schema()))
    assert validator.validate_python({"amount": "7"}).amount == "7"


def test_a_serializer_ignores_the_one_that_a_model_was_defined_with() -> None:
    as_text = core_schema.int_schema(serialization=core_schema.to_string_ser_schema())
    serializer = build_serializer(order_with(as_text), None)
    assert serializer.to_json(Order(amount=7)) == b'{"amount":"7"}'


def test_without_the_parameter_only_a_schema_with_a_model_fails(monkeypatch) -> None:
    def without_parameter(schema, config=None):
        return SchemaValidator(schema, config)

    monkeypatch.setattr("pydantic_core.SchemaValidator", without_parameter)
    assert build_validator(core_schema.int_schema()).validate_python("7") == 7
    with pytest.raises(ImportError, match=f"_use_prebuilt, which pydantic {VERSION} does not have"):
        build_validator(order_with(core_schema.str_schema()))
