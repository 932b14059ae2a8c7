"""What each conversion to JSON values makes of the same values. Clients and stores rely on it."""

from __future__ import annotations

from collections import OrderedDict, deque
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from enum import Enum, IntEnum
from math import inf, nan
from types import MappingProxyType
from typing import Any, NamedTuple

import numpy as np
import pytest
from pydantic import BaseModel, Field

from holon_actors import Err, Ok
from holon_actors.errors import ResultNotJson
from holon_actors.mesh.plain_results import without_classes
from holon_actors.persistence.codec import values
from holon_actors.serving import json_encoding
from holon_actors.typed_values.result_encoder import ResultEncoder
from holon_actors.typed_values.served_values import with_bytes
from holon_actors.typed_values.to_json import plain


class Color(Enum):
    RED = "red"
    PAIR = (1, b"a")


class Level(IntEnum):
    LOW = 1


class Pair(NamedTuple):
    left: Any
    right: Any


@dataclass(frozen=True)
class Box:
    item: Any


@dataclass
class DataclassAndDict(dict[str, int]):
    field: int = 1

    def __post_init__(self) -> None:
        self["key"] = 2


class Order(BaseModel):
    order_id: int = Field(alias="orderId")
    day: date


class Unknown:
    def __repr__(self) -> str:
        return "Unknown()"


def stored(value: Any, *, allow_nan: bool = False) -> Any:
    return values.load_plain(values.dump(value, any_class=True), allow_nan=allow_nan)


CONVERSIONS = {
    "plain": plain,
    "result": ResultEncoder(Any).values,
    "input": with_bytes,
    "kept": lambda value: json_encoding.loads(json_encoding.dumps([value]))[0],
    "mesh": without_classes,
    "stored": stored,
    "stored_nan": lambda value: stored(value, allow_nan=True),
}

DAY = date(2020, 1, 2)
FAILED = Err(ValueError("no"))


def row(value: Any, usually: Any, **others: Any) -> list[Any]:
    """Return the cases of a value. A keyword names the conversions that return something else."""
    expected = dict.fromkeys(CONVERSIONS, usually)
    for names, output in others.items():
        expected |= dict.fromkeys(names.split("_and_"), output)
    return [
        pytest.param(name, value, output, id=f"{name}-{value!r}")
        for name, output in expected.items()
    ]


TABLE = [
    *row([None, True, 1, 1.5, "a"], [None, True, 1, 1.5, "a"]),
    # NaN and the infinities
    *row(nan, nan, plain_and_input_and_stored=None),
    *row({"a": [inf]}, {"a": [inf]}, plain_and_input_and_stored={"a": [None]}),
    *row((nan,), [None], result_and_mesh_and_stored_nan=[nan]),
    *row({1: nan}, {"1": None}, result_and_stored_nan={"1": nan}, mesh={1: nan}),
    *row(Box(nan), {"item": None}, result_and_mesh_and_stored_nan={"item": nan}),
    *row({inf}, [None], result_and_stored_nan=[inf], mesh={inf}),
    *row(np.float64("nan"), None, mesh=np.float64("nan")),
    *row(np.array([1.0, nan]), [1.0, None], mesh=np.array([1.0, nan])),
    # bytes
    *row(b"a", b"a", plain_and_stored_and_stored_nan="YQ=="),
    *row(bytearray(b"a"), b"a", plain_and_stored_and_stored_nan="YQ==", mesh=bytearray(b"a")),
    *row(Box(b"a"), {"item": b"a"}, plain_and_stored_and_stored_nan={"item": "YQ=="}),
    *row({b"a"}, ["YQ=="], result=[b"a"], mesh={b"a"}),
    *row(deque([b"a"]), ["YQ=="], result_and_mesh=[b"a"]),
    # keys
    *row({None: 1, False: 2}, {"null": 1, "false": 2}, mesh={None: 1, False: 2}),
    *row({Color.RED: 1}, {"red": 1}),
    *row({b"a": 1}, {"YQ==": 1}, mesh={b"a": 1}),
    *row({DAY: 1}, {"2020-01-02": 1}, mesh={DAY: 1}),
    *row(
        {"a": {(1, 2): 3}},
        "ResultNotJson at $.a",
        kept={"a": {(1, 2): 3}},
        mesh="TypeError",
        stored_and_stored_nan={"a": {"[1, 2]": 3}},
    ),
    # containers
    *row({10, 9}, [9, 10], mesh={10, 9}),
    *row(frozenset({Box(1)}), [{"item": 1}]),
    *row(Pair(1, 2), [1, 2]),
    *row(OrderedDict(b=1, a=2), {"b": 1, "a": 2}),
    *row(MappingProxyType({"a": (1,)}), {"a": [1]}),
    *row(DataclassAndDict(), {"key": 2}, plain_and_stored_and_stored_nan={"field": 1}),
    # other classes
    *row(Level.LOW, 1),
    *row(Color.PAIR, [1, "YQ=="], mesh=[1, b"a"]),
    *row(DAY, "2020-01-02", mesh=DAY),
    *row(timedelta(seconds=90), 90.0, mesh=timedelta(seconds=90)),
    *row(Decimal("1.10"), "1.10", mesh=Decimal("1.10")),
    *row(
        Order(orderId=1, day=DAY),
        {"order_id": 1, "day": "2020-01-02"},
        result_and_input_and_kept={"orderId": 1, "day": "2020-01-02"},
        mesh={"order_id": 1, "day": DAY},
    ),
    *row(Ok((1,)), {"value": [1]}, mesh=Ok([1])),
    *row(FAILED, {"error": "ValueError: no"}, mesh=FAILED),
    # no JSON form
    *row(
        {"a": [1, Box(Unknown())]},
        "ResultNotJson at $.a[1].item",
        kept_and_stored_and_stored_nan="CodecError",
        mesh={"a": [1, {"item": Unknown()}]},
    ),
    *row(
        [{Unknown(): 1}],
        "ResultNotJson at $[0] key",
        kept_and_stored_and_stored_nan="CodecError",
        mesh=[{Unknown(): 1}],
    ),
    *row([1j], "ResultNotJson at $[0]", kept_and_mesh=[1j], stored_and_stored_nan=["1j"]),
]


def outcome_of(name: str, value: Any) -> Any:
    try:
        return CONVERSIONS[name](value)
    except ResultNotJson as error:
        return f"ResultNotJson at {error.path}"
    except (TypeError, ValueError) as error:
        return type(error).__name__


@pytest.mark.parametrize(("name", "value", "expected"), TABLE)
def test_each_conversion_returns_what_it_always_has(name: str, value: Any, expected: Any) -> None:
    assert repr(outcome_of(name, value)) == repr(expected)  # types and order count, and NaN


@pytest.mark.parametrize("name", ["plain", "result", "input"])
def test_a_value_that_contains_itself_is_rejected(name: str) -> None:
    value: list[Any] = []
    value.append(Box(value))
    assert outcome_of(name, value) == "ResultNotJson at $"


@pytest.mark.parametrize("name", ["result", "input", "mesh"])
def test_250_nested_dataclasses_are_converted(name: str) -> None:
    value = None
    for _ in range(250):
        value = Box(value)
    assert type(outcome_of(name, value)) is dict
