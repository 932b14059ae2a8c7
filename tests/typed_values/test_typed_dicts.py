from __future__ import annotations

from dataclasses import dataclass
from typing import (
    TYPE_CHECKING,
    Annotated,
    Any,
    Generic,
    NamedTuple,
    NotRequired,
    Required,
    TypedDict,
    TypeVar,
)

import pytest
from pydantic import ConfigDict, Field

from holon_actors.flows import FlowInputError, coerce_input, flow
from holon_actors.typed_values.hint_checks import check_of

if TYPE_CHECKING:
    from decimal import Decimal as Frame

T = TypeVar("T")


class Line(TypedDict):
    count: int


class Node(Line):
    """A tree."""

    kids: NotRequired[list[Node]]
    order: NotRequired[Order]


class Part(TypedDict, total=False):
    name: Required[str]
    count: Annotated[int, Field(gt=2)]


class Pair(NamedTuple):
    first: Line
    second: Line


class Box(TypedDict, Generic[T]):
    content: T


class Odd(TypedDict):
    count: int
    frame: NotRequired[Frame]


class Closed(TypedDict):
    count: int


Closed.__pydantic_config__ = ConfigDict(extra="forbid")  # type: ignore[attr-defined]
Dashed = TypedDict("Dashed", {"a-b": int})


@dataclass
class Order:
    id: int
    first: Line
    tree: Node | None = None


@pytest.mark.parametrize(
    ("hint", "value", "right"),
    [
        (Line, {"count": "1"}, {"count": 1}),
        (list[Line], [{"count": "1"}], [{"count": 1}]),
        (Line | int, {"count": "1"}, {"count": 1}),
        (dict[str, Line | None], {"a": {"count": "1"}, "b": None}, {"a": {"count": 1}, "b": None}),
        (Pair, [{"count": "1"}, {"count": "2"}], Pair({"count": 1}, {"count": 2})),
        (Order, {"id": "1", "first": {"count": "2"}}, Order(1, {"count": 2})),
        (Node, {"count": "1", "kids": [{"count": "2"}]}, {"count": 1, "kids": [{"count": 2}]}),
        (
            Node,
            {"count": 1, "order": {"id": "1", "first": {"count": "2"}, "tree": {"count": "3"}}},
            {"count": 1, "order": Order(1, {"count": 2}, {"count": 3})},
        ),
        (Part, {"name": "a"}, {"name": "a"}),
        (Part, {"name": "a", "count": "3"}, {"name": "a", "count": 3}),
        (Box[int] | None, {"content": "1"}, {"content": 1}),
        (tuple[Box[str], Box[int]], [{"content": "1"}] * 2, ({"content": "1"}, {"content": 1})),
        (Odd, {"count": "1"}, {"count": 1}),
        (Dashed, {"a-b": "1"}, {"a-b": 1}),
    ],
)
def test_typed_dicts_are_checked_anywhere_in_a_type(hint: Any, value: Any, right: Any) -> None:
    assert check_of(hint)(value) == right


@pytest.mark.parametrize(
    ("hint", "value"),
    [
        (Line, 5),
        (Line, {}),
        (Order, {"id": 1, "first": {"count": "x"}}),
        (Node, {"count": 1, "kids": [{"count": "x"}]}),
        (Part, {}),
        (Part, {"name": "a", "count": 2}),
        (Closed, {"count": 1, "more": 2}),
    ],
)
def test_values_that_do_not_fit_are_refused(hint: Any, value: Any) -> None:
    with pytest.raises(ValueError, match="validation error"):
        check_of(hint)(value)


def test_a_flow_gets_the_coerced_dict_and_shows_its_keys() -> None:
    @flow
    def double(line: Line) -> int:
        return line["count"] * 2

    assert double.apply(coerce_input(double, {"count": "1"})) == 2
    assert double.input_schema()["properties"] == {"count": {"title": "Count", "type": "integer"}}
    with pytest.raises(FlowInputError, match="'line'"):
        coerce_input(double, 5)
