"""Random lists of objects, by which tests compare a shortcut of the codec with its general code."""

import dataclasses
import datetime as dt
import enum
import math
from dataclasses import dataclass, field
from decimal import Decimal
from random import Random
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from pydantic import BaseModel, ConfigDict, Field, PrivateAttr, RootModel, TypeAdapter

from holon_actors.flows import Err
from holon_actors.persistence.codec import values


class Unit(enum.Enum):
    PIECE = "piece"
    PAIR = 2
    BOX = (2, 3)


class Handling(enum.Flag):
    COLD = 1
    FRAGILE = 2


class ModelLine(BaseModel):
    sku: str
    price: Decimal = Decimal(1)
    detail: Any = None


class SubclassLine(ModelLine):
    gift: bool = False


class OpenLine(ModelLine):
    model_config = ConfigDict(extra="allow")


class ExcludingLine(ModelLine):
    cost: int = Field(default=1, exclude=True)


class PrivateLine(ModelLine):
    _seen: int = PrivateAttr(default=0)


@dataclass
class DataLine:
    sku: str
    price: Decimal = Decimal(1)
    detail: Any = None


@dataclass(frozen=True, slots=True, kw_only=True)
class FrozenLine:
    sku: str
    price: Decimal = Decimal(1)
    detail: Any = None


@dataclass
class DerivingLine(DataLine):
    length: int = field(default=0, init=False, compare=False)

    def __post_init__(self):
        self.length = len(self.sku)


class TupleLine(NamedTuple):
    sku: str
    price: Decimal = Decimal(1)
    detail: Any = None


class Tags(RootModel[list[str]]):
    pass


class Order(BaseModel):
    number: int
    lines: list[Any]


@dataclass
class Refusal(Exception):
    reason: str


_USUAL_LINES = [ModelLine, DataLine, FrozenLine, TupleLine]
_LINES = [*_USUAL_LINES * 2, SubclassLine, OpenLine, ExcludingLine, PrivateLine, DerivingLine]
_NOON = dt.datetime(2026, 10, 25, 2, 30, 0, 5)

# The cells of one column mostly come from one of these lists.
_DETAILS: list[list[Any]] = [
    [None, True, 1, 2**70, "", "é"],
    [0.5, -0.0, 1e308],
    [1.5, math.nan, math.inf, -math.inf],
    [Decimal("1.50"), Decimal("NaN"), UUID(int=7)],
    [Decimal("1E+3"), None],
    [_NOON, _NOON.date(), _NOON.replace(tzinfo=dt.UTC)],
    [_NOON.replace(tzinfo=ZoneInfo("Europe/Berlin"), fold=fold) for fold in (0, 1)],
    [TypeAdapter(dt.datetime).validate_python("2026-01-02T03:04:05+05:30")],
    [Unit.PIECE, Unit.PAIR, None],
    [Unit.BOX, Unit.PAIR],
    [Handling.COLD, Handling.COLD | Handling.FRAGILE, Handling(0), Unit.PIECE],
    [[], ["a", 1], [0.5]],
    [(), (1, 2), [Decimal(2)]],
    [{}, {"b": 1, "a": [2.5]}],
    [{2: "a", 1: "b"}, {3, 1}, b"x", dt.timedelta(1), _NOON.time()],
    [ModelLine(sku="part"), [DataLine("part")] * 5],
    [Tags(["a"]), Refusal("no"), Err(ValueError("no"))],
]


def random_order(seed: int | str) -> Order:
    """Return an order whose lines are alike, except that one of them may differ in some way."""
    values.allow_type(Order | Tags | Unit | Handling)
    for cls in _LINES:
        values.allow_type(cls)
    random = Random(seed)
    cls = random.choice(_LINES)
    details = random.choice(_DETAILS)
    count = random.choices([1, 3, 4, 9, 300], weights=[2, 4, 4, 8, 1])[0]
    unset_share = random.choice([0, 0.5, 1])
    lines = []
    for number in range(count):
        given = {"sku": f"sku-{number}", "detail": random.choice(details)}
        if random.random() >= unset_share:
            given["price"] = Decimal(number) / 4
        lines.append(cls(**given))
    if random.random() < 0.5:
        position = random.choice([0, count // 2, count - 1])
        lines[position] = _odd_line(cls, random)
    return Order(number=count, lines=lines)


def _odd_line(cls: Any, random: Random) -> Any:
    line = cls(sku="odd", detail=random.choice(random.choice(_DETAILS)))
    oddity = random.choice(["detail", "class", "none", "misfit", "attribute"])
    if oddity == "class":
        return random.choice(_LINES)(sku="other")
    if oddity == "none":
        return None
    if oddity == "misfit" and cls is not TupleLine:
        object.__setattr__(line, "price", "free")
    if oddity == "attribute" and cls in (OpenLine, DataLine):
        line.remark = "added"
    return line


def state_of(value: Any) -> Any:
    """Return what a program can see of a value, in a form that compares classes and NaN too."""
    if isinstance(value, BaseModel):
        fields_set = sorted(value.model_fields_set)
        parts = [vars(value), fields_set, value.model_extra, value.__pydantic_private__]
    elif dataclasses.is_dataclass(value):
        fields = [getattr(value, declared.name) for declared in dataclasses.fields(value)]
        parts = [fields, getattr(value, "__dict__", None)]
    elif isinstance(value, dict):
        parts = list(value.items())
    elif isinstance(value, list | tuple):
        parts = list(value)
    else:
        return repr(value)
    return type(value), [state_of(part) for part in parts]
