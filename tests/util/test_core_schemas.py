"""The names of fields, and their defaults, are not mistaken for parts of a core schema."""

import re
from collections.abc import Iterable
from datetime import date
from pathlib import Path

import pytest
from pydantic import BaseModel, ConfigDict, Field, SecretStr, create_model

import holon_actors
from holon_actors.typed_values.hint_checks import check_of, has_secrets
from holon_actors.util.values.lazy_items import has_lazy_fields

KEYS = ["metadata", "type", "strict_schema", "default", "config", "serialization", "expected"]


class Dated(BaseModel):
    model_config = ConfigDict(strict=True)
    day: date


@pytest.mark.parametrize("name", KEYS)
def test_a_field_may_have_the_name_of_a_key_of_schemas(name: str) -> None:
    def model_with(hint: object) -> type[BaseModel]:
        return create_model("Outer", **{"type": (str, ""), name: (hint, ...)})

    checked = check_of(model_with(Dated))({name: {"day": "2024-01-02"}})
    assert getattr(checked, name).day == date(2024, 1, 2)
    assert has_secrets(model_with(SecretStr))
    assert has_lazy_fields(model_with(Iterable[int]))


@pytest.mark.slow
def test_one_module_knows_which_keys_of_a_schema_hold_no_schemas() -> None:
    skips_metadata = re.compile(r'(!=|not in) .*"metadata"|"metadata", "serialization"')
    sources = Path(holon_actors.__path__[0]).rglob("*.py")
    found = [path.name for path in sources if skips_metadata.search(path.read_text())]
    assert found == ["core_schemas.py"]


def test_a_default_that_looks_like_a_schema_stays_as_it_is() -> None:
    default = {"type": "model-field", "validation_alias": "x", "inner": {"type": "generator"}}
    model = create_model("Outer", shape=(dict, default), size=(int, Field(alias="Size")))
    checked = check_of(model, by_name=True)({"size": 1})
    assert (checked.shape, checked.size) == (default, 1)
    assert not has_lazy_fields(model)
