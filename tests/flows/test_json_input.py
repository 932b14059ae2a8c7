from __future__ import annotations

import json
from dataclasses import dataclass
from decimal import Decimal
from typing import Any

import pytest

from holon_actors import flows
from holon_actors.flows import coerce_input, flow
from holon_actors.flows.signatures.json_input import InputTypes, UnknownKey
from holon_actors.typed_values.json_values import read_float


@dataclass
class Part:
    name: str = ""
    quantity: int = 1


def count(part: Part) -> int:
    return part.quantity


def price(amount: Decimal) -> Decimal:
    return amount


def rate(amount: float) -> float:
    return amount


def order(price: Decimal, part: Part, *more: Decimal, rate: float = 1, **named: Decimal) -> Any:
    return price, part, more, rate, named


def run(made: Any, text: str) -> Any:
    types = InputTypes(made)
    value = json.loads(text, parse_float=read_float if types.exact else float)
    return made.apply(coerce_input(made, types.fit(value).value))


@pytest.mark.parametrize(
    ("made", "text", "right"),
    [
        (flow(price), "1.50", Decimal("1.50")),
        (flows.map(price), "[1.50]", [Decimal("1.50")]),
        (flows.parallel([price, price]), "1.50", [Decimal("1.50")] * 2),
        (flows.parallel([price, rate]), "1.50", [1.5, 1.5]),
        (flow(price) | str, "1.50", "1.50"),
        (flow(lambda x: x), "1.50", 1.5),
        (
            flow(order),
            '[1.50, {"quantity": 2}, 2.50]',
            (Decimal("1.50"), Part(quantity=2), (Decimal("2.50"),), 1, {}),
        ),
        (
            flow(order),
            '{"price": 1.50, "part": {}, "rate": 2.50, "z": 3.50}',
            (Decimal("1.50"), Part(), (), 2.5, {"z": Decimal("3.50")}),
        ),
    ],
)
def test_decimals_keep_their_digits_wherever_the_input_goes(
    made: Any, text: str, right: Any
) -> None:
    assert repr(run(made, text)) == repr(right)


@pytest.mark.parametrize(
    ("made", "value", "unknown"),
    [
        (flow(count), {"quantitty": 5}, [UnknownKey("$.quantitty", "quantity")]),
        (flow(count), {"Quantity": 5}, [UnknownKey("$.Quantity", "quantity")]),
        (flow(count), {"colour": 5, "quantity": 5}, [UnknownKey("$.colour", None)]),
        (flows.map(count), [{}, {"nam": "a"}], [UnknownKey("$[1].nam", "name")]),
        (flows.parallel([count, count, str]), {"nam": "a"}, [UnknownKey("$.nam", "name")]),
        (flow(order), [1, {"nam": "a"}], [UnknownKey("$[1].nam", "name")]),
        (flow(order), {"price": 1, "part": {"nam": 1}}, [UnknownKey("$.part.nam", "name")]),
        (flow(count), 5, []),
        (flow(str), {"nam": "a"}, []),
    ],
)
def test_a_key_that_no_field_takes_is_found_with_the_field_that_was_meant(
    made: Any, value: Any, unknown: list[UnknownKey]
) -> None:
    assert list(InputTypes(made).fit(value).unknown_keys) == unknown


def test_an_unknown_key_is_told_in_a_sentence() -> None:
    assert str(UnknownKey("$.quantitty", "quantity")) == (
        "the input's $.quantitty is ignored, because no field has this name; "
        "did you mean 'quantity'?"
    )


def test_a_value_that_is_nested_too_deeply_is_left_alone() -> None:
    def use(part: Part, more: Any) -> None: ...

    deep: list[Any] = []
    for _ in range(5_000):
        deep = [deep]
    assert InputTypes(flow(use)).fit([{}, deep]).value[1] is deep


def test_types_without_fields_and_decimals_leave_the_value_alone() -> None:
    value = [1.5]
    types = InputTypes(flow(sum))
    assert not types.exact
    assert types.fit(value).value is value
