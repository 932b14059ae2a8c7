"""The private parameter of pydantic that `typed_values` passes. Only with `_use_prebuilt=False`
does a changed schema of a model take effect. The callers would not notice its loss, as older
versions lack it too.
"""

from __future__ import annotations

from typing import Any

import pytest
from pydantic import VERSION, BaseModel
from pydantic_core import SchemaSerializer, SchemaValidator, core_schema

pytestmark = pytest.mark.skipif(
    tuple(map(int, VERSION.split(".")[:2])) < (2, 13), reason="it lacks the parameter"
)


class Order(BaseModel):
    amount: int


def order_with(amount: Any) -> Any:
    fields = core_schema.model_fields_schema({"amount": core_schema.model_field(amount)})
    return core_schema.model_schema(Order, fields)


def test_a_validator_can_ignore_the_one_that_a_model_was_defined_with() -> None:
    """For `typed_values/adapters.py`."""
    validator = SchemaValidator(order_with(core_schema.str_schema()), _use_prebuilt=False)
    assert validator.validate_python({"amount": "7"}).amount == "7"


def test_a_serializer_can_ignore_the_one_that_a_model_was_defined_with() -> None:
    """For `typed_values/result_rules.py`."""
    as_text = core_schema.int_schema(serialization=core_schema.to_string_ser_schema())
    serializer = SchemaSerializer(order_with(as_text), None, _use_prebuilt=False)
    assert serializer.to_json(Order(amount=7)) == b'{"amount":"7"}'
