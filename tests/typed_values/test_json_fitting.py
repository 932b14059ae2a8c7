from __future__ import annotations

import json
from collections.abc import Sequence
from dataclasses import dataclass
from decimal import Decimal
from typing import Annotated, Any, Literal, NamedTuple

import pytest
from pydantic import BaseModel, ConfigDict, Field, RootModel, model_validator

from holon_actors.typed_values.hint_checks import adapter_of
from holon_actors.typed_values.json_fitting import MISFIT, Fitting
from holon_actors.typed_values.json_values import mark_bytes, read_float


@dataclass
class Part:
    price: Decimal = Decimal(0)
    rate: float = 0.0
    note: Any = None
    data: bytes = b""
    parts: Sequence[Part] = ()


class Pair(NamedTuple):
    price: Decimal
    count: int = 1


class Closed(BaseModel):
    model_config = ConfigDict(extra="forbid")
    price: Decimal


class Open(BaseModel):
    model_config = ConfigDict(extra="allow")
    price: Decimal


class Legacy(BaseModel):
    price: Decimal = Decimal(0)

    @model_validator(mode="before")
    @classmethod
    def rename(cls, data: Any) -> Any:
        return {"price": data["cost"]}


class Cat(BaseModel):
    kind: Literal["cat"]
    lives: int = 9


class Dog(BaseModel):
    kind: Literal["dog"]
    tricks: int = 0


Pet = Annotated[Cat | Dog, Field(discriminator="kind")]


def fitted(hint: Any, text: str) -> tuple[Any, list[str]]:
    fitting = Fitting()
    adapter = adapter_of(hint)
    assert adapter is not None
    value = json.loads(mark_bytes(text), parse_float=read_float)
    found = fitting.fit(adapter.core_schema, value)
    return found, [key for _, key, *_ in fitting.unknown]


@pytest.mark.parametrize(
    ("hint", "text", "right"),
    [
        (Decimal, "1.50", Decimal("1.50")),
        (Decimal | None, "1234567890123456.78", Decimal("1234567890123456.78")),
        (list[Decimal], "[1.50]", [Decimal("1.50")]),
        (tuple[int, Decimal], "[1, 1.50]", [1, Decimal("1.50")]),
        (tuple[Decimal, ...], "[1.50, 2.50]", [Decimal("1.50"), Decimal("2.50")]),
        (dict[str, Decimal], '{"a": 1.50}', {"a": Decimal("1.50")}),
        (Pair, "[1.50]", [Decimal("1.50")]),
        (Pair, '{"price": 1.50}', {"price": Decimal("1.50")}),
        (RootModel[list[Decimal]], "[1.50]", [Decimal("1.50")]),
        (list[int] | Decimal, "1.50", Decimal("1.50")),
        (int | Decimal, "1.50", Decimal("1.50")),
        (Legacy, '{"cost": 1.50}', {"cost": 1.5}),
        (float, "1.50", 1.5),
        (Decimal | float, "1.50", 1.5),
        (Any, "[1.50]", [1.5]),
        (bytes, r'"\u0061Gk="', b"hi"),
        (bytes, '"aGk="', "aGk="),
        (str | bytes, r'"\u0061Gk="', b"hi"),
        (str, r'"\u0061Gk="', "aGk="),
        (dict[bytes, int], r'{"\u0061Gk=": 1}', {b"hi": 1}),
    ],
)
def test_decimals_get_their_digits_and_bytes_their_content(
    hint: Any, text: str, right: Any
) -> None:
    found, _ = fitted(hint, text)
    assert repr(found) == repr(right)


def test_other_fields_of_a_struct_get_plain_values() -> None:
    text = r'{"price": 1.50, "rate": 1.50, "note": [1.50, "\u0061Gk="], "parts": [{"price": 2.50}]}'
    found, unknown = fitted(Part, text)
    assert found["price"] == Decimal("1.50")
    assert type(found["rate"]) is type(found["note"][0]) is float
    assert found["note"][1] == "aGk="
    assert str(found["parts"][0]["price"]) == "2.50"
    assert not unknown


@pytest.mark.parametrize(
    ("hint", "text", "unknown"),
    [
        (Part, '{"prise": 1, "parts": [{"rat": 1}]}', ["prise", "rat"]),
        (Part | None, '{"prise": 1}', ["prise"]),
        (int | list[Part], '[{"prise": 1}]', ["prise"]),
        (dict[str, Part], '{"a": {"prise": 1}}', ["prise"]),
        (Part | Cat, '{"kind": "cat", "lifes": 1}', ["lifes"]),
        (Pet, '{"kind": "dog", "lives": 1}', ["lives"]),
        (Open, '{"price": 1, "more": 2}', []),
        (Closed, '{"price": 1, "more": 2}', []),  # pydantic refuses it
        (Legacy, '{"cost": 1}', []),
        (Part | dict[str, int], '{"prise": 1}', []),
    ],
)
def test_keys_that_no_field_takes_are_noted(hint: Any, text: str, unknown: list[str]) -> None:
    assert fitted(hint, text)[1] == unknown


@pytest.mark.parametrize(
    ("hint", "text"),
    [(int, "[1]"), (list[int], "{}"), (dict[str, int], "[]"), (Cat, "{}"), (tuple[int], "[1, 2]")],
)
def test_a_value_of_another_kind_is_a_misfit(hint: Any, text: str) -> None:
    assert fitted(hint, text)[0] is MISFIT
