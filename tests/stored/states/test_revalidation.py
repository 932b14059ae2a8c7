"""Validation at a load converts types and fills in defaults. Any other change is refused."""

import math
from collections import deque
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from typing import Annotated, NamedTuple
from uuid import UUID

import pytest
from pydantic import (
    AfterValidator,
    BaseModel,
    BeforeValidator,
    Field,
    HttpUrl,
    RootModel,
    StringConstraints,
    create_model,
    model_validator,
)

from holon_actors.durable import StateUnreadable
from holon_actors.stored.states.hint_checksums import checksums_of
from tests.stored.states.test_state_format import holding, kind, read, stored

Hashed = Annotated[str, AfterValidator(lambda text: f"#{text}")]
Lower = Annotated[str, AfterValidator(str.lower)]
Sorted = Annotated[list[int], AfterValidator(sorted)]
doubled = AfterValidator(lambda number: 2 * number)


class Login(BaseModel):
    password: Hashed
    name: str = ""


class Receipt(BaseModel):
    prices: list[int]
    total: int = 0

    @model_validator(mode="after")
    def add_up(self):
        self.total = sum(self.prices)
        return self


@dataclass
class Order:
    item: str
    status: str = field(init=False)

    def __post_init__(self):
        self.status = "new"


@dataclass(frozen=True)
class Seat:
    row: int
    side: str = "left"


class Spot(NamedTuple):
    x: int
    y: int = 0


class Names(RootModel[list[Hashed]]):
    pass


def paid_order():
    order = Order("tea")
    order.status = "paid"
    return order


def load(old_hint, value, new_hint, change=None):
    data = stored(holding(old_hint), value=value)
    upgrade = (lambda state: {"value": change(state["value"])}) if change else None
    return read(holding(new_hint, upgrade), data).value


@pytest.mark.parametrize(
    ("old_hint", "value", "new_hint", "change", "path"),
    [
        (Hashed, "#a", Annotated[Hashed, Field(max_length=9)], None, ""),
        (Hashed, "#a", list[Hashed], lambda old: [old], "[0]"),
        (str, "A", Lower, None, ""),
        (list[Hashed], ["#a"], set[Hashed], None, ""),
        (set[Hashed], {"#a", "#b"}, set[Hashed], lambda old: old - {"#a"}, ""),
        (deque[Hashed], deque(["#a", "#b"]), deque[Hashed], lambda old: deque([old[1]]), "[0]"),
        (dict[str, Hashed], {"1": "#a"}, dict[int, Hashed], None, ".1"),
        (Annotated[int, doubled], 2, Annotated[float, doubled], None, ""),
        (Sorted, [2], Sorted, lambda old: [*old, 1], "[0]"),
        (list[int], [2], Annotated[list[int], AfterValidator(lambda old: [*old, 0])], None, ""),
        (
            list[int],
            [2, 1],
            Annotated[list[int], BeforeValidator(lambda old: old.sort() or old)],
            None,
            "[0]",
        ),
        (
            datetime,
            datetime(2026, 1, 1),
            Annotated[datetime, AfterValidator(lambda at: at.replace(tzinfo=UTC))],
            None,
            "",
        ),
        (Names, Names(["a"]), Names, lambda old: [*old, "b"], "[0]"),
        (Login, Login(password="a"), Login, lambda row: row | {"name": "Ada"}, ".password"),
        (Receipt, Receipt(prices=[1]), Receipt, lambda row: row | {"prices": [2]}, ".total"),
        (Order, paid_order(), Order, lambda row: row | {"item": "cup"}, ".status"),
    ],
)
def test_a_load_is_refused_if_validation_would_change_a_value(
    old_hint, value, new_hint, change, path
):
    with pytest.raises(StateUnreadable, match=r"would change this value.*let upgrade") as raised:
        load(old_hint, value, new_hint, change)
    assert raised.value.field == f"value{path}"


@pytest.mark.parametrize(
    ("old_hint", "value", "new_hint", "change", "expected"),
    [
        (Hashed, "#a", Hashed | None, None, "#a"),
        (Hashed, "#a", Hashed, lambda old: old, "#a"),
        (str, "a", Lower, None, "a"),
        (str, "A", Lower, str.lower, "a"),
        (float, 0.1, Decimal, None, Decimal("0.1")),
        (int, 3, float, None, 3.0),
        (str, "http://a", HttpUrl, None, HttpUrl("http://a/")),
        (set[str], {str(UUID(int=1))}, set[UUID], None, {UUID(int=1)}),
        (list[int], [9, 1, 8], set[int], None, {1, 8, 9}),
        (set[int], {9, 1}, Sorted, sorted, [1, 9]),
        (dict[str, str], {"1": "2026-01-02"}, dict[int, date], None, {1: date(2026, 1, 2)}),
        (dict[Seat, int], {Seat(1): 2}, dict[Seat, float], lambda old: old, {Seat(1): 2.0}),
        (tuple[int], (1,), Spot, None, Spot(1, 0)),
        (
            list[int],
            [9, 1, 8],
            set[Seat],
            lambda rows: [{"row": row} for row in rows],
            {Seat(1), Seat(8), Seat(9)},
        ),
        (Receipt, Receipt(prices=[1]), Receipt, lambda row: {"prices": [2]}, Receipt(prices=[2])),
        (
            Receipt,
            Receipt(prices=[1]),
            Receipt,
            lambda row: row | {"prices": [2], "total": 2},
            Receipt(prices=[2]),
        ),
        (
            list[Login],
            [Login(password="a")],
            list[Login],
            lambda rows: [*rows, Login(password="b")],
            [Login(password="a"), Login(password="b")],
        ),
        (
            Login,
            Login(password="a"),
            Login,
            lambda row: Login.model_construct(**row | {"name": "Ada"}),
            Login(password="a", name="Ada"),
        ),
    ],
)
def test_a_load_converts_types_fills_in_defaults_and_takes_objects(
    old_hint, value, new_hint, change, expected
):
    assert load(old_hint, value, new_hint, change) == expected


def test_a_value_that_does_not_equal_itself_is_unchanged():
    assert math.isnan(load(list[float], [math.nan], list[float | None])[0])


def test_an_upgrade_that_renames_a_field_of_the_state_does_not_validate_it():
    renamed = make_dataclass("State", [("secret", Hashed, None)])
    later = kind(renamed, lambda state: {"secret": state["value"]})
    assert read(later, stored(holding(Hashed), value="#a")).secret == "#a"


def test_a_member_that_has_got_another_number_is_unchanged():
    old = Enum("Step", "OPEN PAID")
    data = stored(holding(list[old]), value=[old.PAID])
    new = Enum("Step", "DRAFT OPEN PAID")
    assert read(holding(list[new]), data).value == [new.PAID]


def test_a_nested_model_may_gain_a_field_beside_a_hash_and_fill_it_in():
    def fill_label(self):
        self.label = self.label or self.password.upper()
        return self

    old = create_model("Account", password=(Hashed, ...))
    data = stored(holding(old), value=old(password="a"))
    validators = {"fill_label": model_validator(mode="after")(fill_label)}
    new = create_model(
        "Account", __validators__=validators, password=(Hashed, ...), label=(str, "")
    )
    assert dict(read(holding(new), data).value) == {"password": "#a", "label": "#A"}


def annotation_of(cls, without="", later=""):
    """Return a class of pydantic as another version has it, whose `repr` has other fields."""

    def show(self):
        return cls.__repr__(self).replace(f", {without})", ")").removesuffix(")") + f"{later})"

    return type(cls.__name__, (cls,), {"__repr__": show, "__qualname__": cls.__name__})


@pytest.mark.parametrize(
    ("without", "later"), [("ascii_only=None", ""), ("", ", further=None, last=None")]
)
def test_a_hint_is_unchanged_if_only_pydantic_has_added_a_field(without, later):
    def city(constraints):
        return holding(Annotated[str, constraints(strip_whitespace=True)] | None)

    other_version = city(annotation_of(StringConstraints, without, later))
    this_version = city(StringConstraints)
    writer, reader = (other_version, this_version) if without else (this_version, other_version)
    assert read(reader, stored(writer, value="Porto ")).value == "Porto "


def test_a_hint_is_changed_if_it_sets_a_field_that_pydantic_has_added():
    old = annotation_of(StringConstraints, without="ascii_only=None")
    data = stored(holding(Annotated[str, old()]), value="Évora")
    with pytest.raises(StateUnreadable):
        read(holding(Annotated[str, StringConstraints(ascii_only=True)]), data)


def test_a_hint_has_the_checksum_that_the_previous_release_expects():
    assert checksums_of(Annotated[str, StringConstraints(max_length=5)]).written == 1_262_954_876
