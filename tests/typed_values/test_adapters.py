from __future__ import annotations

from collections import OrderedDict
from dataclasses import dataclass
from datetime import date, datetime
from typing import TYPE_CHECKING, Any, Protocol

import pytest
from pydantic import BaseModel

from holon_actors.typed_values.hint_checks import adapter_of, check_of

if TYPE_CHECKING:
    from decimal import Decimal as Frame


class Opaque:
    pass


@dataclass
class Order:
    count: int
    frame: Frame | None = None
    frames: list[Frame] | None = None


@dataclass
class Generic:
    count: int
    frame: Frame[int] | None = None  # type: ignore[type-arg]


class Runs(Protocol):
    def run(self) -> None: ...


class Visit(BaseModel):
    day: date
    at: datetime | None = None


def test_values_are_coerced_or_refused() -> None:
    assert check_of(int)("5") == 5
    assert check_of(Visit)({"day": "2024-03-01"}) == Visit(day=date(2024, 3, 1))
    with pytest.raises(ValueError, match="valid integer"):
        check_of(list[int])(["x"])


def test_an_unknown_class_is_checked_by_isinstance() -> None:
    value = Opaque()
    assert check_of(Opaque)(value) is value
    with pytest.raises(ValueError, match="instance of Opaque"):
        check_of(Opaque)(5)
    assert adapter_of(Opaque) is None


@pytest.mark.filterwarnings("ignore")
def test_an_unresolved_name_in_a_dataclass_leaves_only_its_field_unchecked() -> None:
    check = check_of(list[Order])
    assert check([{"count": "2", "frame": "any", "frames": [5]}]) == [Order(2, "any", [5])]  # type: ignore[arg-type, list-item]
    with pytest.raises(ValueError, match="count"):
        check([{"count": "x"}])


@pytest.mark.parametrize("hint", [Generic, list[Generic], Runs, Runs | None])
def test_what_pydantic_cannot_check_accepts_anything(hint: Any) -> None:
    assert check_of(hint)({"count": "x"}) == {"count": "x"}
    assert adapter_of(hint) is None


def test_a_check_returns_the_value_itself_if_it_fits() -> None:
    value = OrderedDict(a=1)
    assert check_of(Any)(value) is value
