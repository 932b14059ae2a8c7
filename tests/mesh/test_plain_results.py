"""What a command line gets of a flow's classes."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date
from enum import Enum
from typing import Any

import pytest
from pydantic import BaseModel

from holon_actors.mesh.plain_results import without_classes


class Color(Enum):
    RED = "red"


@dataclass(frozen=True)
class Point:
    x: int
    color: Color = Color.RED


class Order(BaseModel):
    on: date
    points: list[Point]


DAY = date(2024, 1, 2)


@pytest.mark.parametrize(
    ("value", "plain"),
    [
        (Point(1), {"x": 1, "color": "red"}),
        (Order(on=DAY, points=[Point(2)]), {"on": DAY, "points": [{"x": 2, "color": "red"}]}),
        ({Color.RED: (Point(3),)}, {"red": [{"x": 3, "color": "red"}]}),
        ({Point(4)}, [{"x": 4, "color": "red"}]),
        ({Color.RED, 5}, {"red", 5}),
        (b"bytes", b"bytes"),
    ],
)
def test_classes_become_dicts_and_the_rest_stays(value: Any, plain: Any) -> None:
    assert without_classes(value) == plain
