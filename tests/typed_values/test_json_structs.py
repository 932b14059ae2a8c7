from __future__ import annotations

from dataclasses import dataclass
from typing import Any, NamedTuple

import pytest
from pydantic import AliasChoices, AliasPath, BaseModel, ConfigDict, Field
from typing_extensions import TypedDict

from holon_actors.typed_values.hint_checks import adapter_of
from holon_actors.typed_values.json_fitting import _innermost
from holon_actors.typed_values.json_structs import StructSchema, struct_of


@dataclass
class Part:
    name: str
    count: int = 1


class Row(TypedDict, total=False):
    name: str


class Pair(NamedTuple):
    name: str
    count: int = 1


class Alias(BaseModel):
    name: str = Field(alias="title")
    count: int = Field(1, validation_alias=AliasChoices("number", AliasPath("counts", 0)))


class AliasOrName(Alias):
    model_config = ConfigDict(populate_by_name=True, extra="allow")


def struct(hint: Any) -> StructSchema:
    adapter = adapter_of(hint)
    assert adapter is not None
    return struct_of(*_innermost(adapter.core_schema, {}))


@pytest.mark.parametrize(
    ("hint", "keys", "required"),
    [
        (Part, {"name", "count"}, {"name"}),
        (Row, {"name"}, set()),
        (Pair, {"name", "count"}, {"name"}),
        (Alias, {"title", "number", "counts"}, {"title"}),
        (AliasOrName, {"name", "title", "count", "number", "counts"}, set()),
    ],
)
def test_the_keys_of_a_struct(hint: Any, keys: set[str], required: set[str]) -> None:
    found = struct(hint)
    assert set(found.fields) == keys
    assert found.required == required
    assert found.positional is (hint is Pair)
    assert (found.others is None) is (hint is not AliasOrName)
