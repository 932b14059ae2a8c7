"""Types as users write them, and random values of these types."""

from __future__ import annotations

import datetime as dt
import enum
import random
from collections import Counter, deque
from dataclasses import dataclass, field
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Any, NamedTuple
from uuid import UUID
from zoneinfo import ZoneInfo

from pydantic import BaseModel, ConfigDict, Field, field_validator

from holon_actors.flows import Err, Ok
from holon_actors.persistence.codec.values import allow_type


class Size(enum.Enum):
    SMALL = enum.auto()
    LARGE = enum.auto()


class Currency(enum.StrEnum):
    EUR = "eur"
    USD = "usd"


class Access(enum.Flag):
    READ = 1
    WRITE = 2


class Point(NamedTuple):
    x: int
    y: int = 0


@dataclass(frozen=True, slots=True)
class Line:
    sku: str
    quantity: int = 1


@dataclass
class Order:
    lines: list[Line]
    currency: Currency = Currency.EUR
    tags: set[str] = field(default_factory=set)
    note: Any = None


class Payment(BaseModel):
    """Its validator changes a value each time that it runs."""

    model_config = ConfigDict(extra="allow")
    cents: int = Field(alias="euros")
    due: dt.date | None = None

    @field_validator("cents")
    @classmethod
    def _in_cents(cls, euros: int) -> int:
        return euros * 100


def allow_all() -> None:
    allow_type(Order | Payment | Point | Access | Size)


def random_key(rng: random.Random) -> Any:
    number = rng.randrange(-5, 300)
    when = dt.datetime(2026, 10, 25, 2, 30, tzinfo=ZoneInfo("Europe/Berlin"))
    return rng.choice(
        [
            *(None, number > 100, number, number / 7, number << 80, f"é{number}", b"x" * number),
            *(UUID(int=abs(number)), Decimal(number) / 8, PurePosixPath(f"/in/{number}")),
            *(when + dt.timedelta(number + 6), when.date(), dt.timedelta(seconds=number)),
            *(Size.LARGE, Currency.USD, Access.READ | Access.WRITE, Access(0)),
            *(Line(f"s{number}", number % 2), Point(number), (number, "a"), frozenset({number})),
        ]
    )


def random_value(rng: random.Random, depth: int = 3) -> Any:
    if depth == 0:
        return random_key(rng)
    items = [random_value(rng, rng.randrange(depth)) for _ in range(rng.randrange(1, 4))]
    keys = [random_key(rng) for _ in items]
    return rng.choice(
        [
            *(items, tuple(items), deque(items), set(keys), Counter(keys)),
            dict(zip(keys, items, strict=True)),
            {f"k{at}": item for at, item in enumerate(items)},
            Order([Line("a")], tags={"x", "y"}, note=items[0]),
            Payment(euros=len(items), reference=items[0]),
            *(Ok(items[0]), Err(KeyError(len(items)))),
        ]
    )
