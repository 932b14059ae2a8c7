"""Prints the digests that are stored or sent, which must be the same on every Python."""

import datetime as dt
import enum
import functools
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Annotated, Any, Literal, NamedTuple, NewType, Optional, TypedDict, Union
from uuid import UUID

from pydantic import BaseModel, Field

from holon_actors import flow, flows, message, needs, resource
from holon_actors.distributed.client.input_digests import digests_of
from holon_actors.durable import Entity
from holon_actors.flows.fingerprints.fingerprint import fingerprint_of
from holon_actors.persistence.codec import values
from holon_actors.persistence.codec.digests import value_digest
from holon_actors.stored.states.class_codecs import make_codec

Cents = NewType("Cents", int)


class Size(enum.Enum):
    SMALL = 1
    LARGE = 2


class Point(NamedTuple):
    x: int
    y: float = 0.0


class Row(TypedDict):
    name: str


@message
class Line:
    item: str
    size: Optional[Size] = None  # noqa: UP045
    tags: list[str] = field(default_factory=lambda: [each for each in ("a", "b")])  # noqa: C416


class Invoice(BaseModel):
    lines: list[Line] = []
    total: Annotated[Decimal, Field(ge=0)] = Decimal(0)
    note: str | None = None


@dataclass
class Books:
    cents: Cents = 0
    either: Union[int, str, None] = None  # noqa: UP007
    kind: Literal["a", "b"] | None = "a"
    limit: Annotated[int | None, Field(gt=0), "note"] = 1
    invoices: dict[str, Invoice | None] = field(default_factory=dict)
    points: Sequence[Point] = ()
    rows: tuple[Row, ...] = ()
    path: PurePosixPath = PurePosixPath("a")  # noqa: RUF009
    anything: Any = None


class Ledger(Entity[Books]):
    def receive(self, message, sender):
        return None


def logged(function: Callable[..., Any]) -> Callable[..., Any]:
    @functools.wraps(function)
    def wrapper(*args: Any, **kwargs: Any) -> Any:
        return function(*args, **kwargs)

    return wrapper


@resource
def rates() -> dict[str, int]:
    return {"tea": 2}


@flow
@logged
def price(line: Line, table: dict[str, int] = needs(rates)) -> int:
    import math
    from statistics import mean

    def rounded(number: float) -> Cents:
        return Cents(math.ceil(number))

    match line:
        case Line(item=str(item)) if f"{item!r:>{4}} a"[1:3]:
            return rounded(mean(each for each in table.values()))
    return 0


def scaled(factor: int, kind: type) -> Any:
    def scale(number: int) -> int:
        def inner(value: kind) -> kind:
            return value * factor

        return inner(number)

    return flow(scale)


class Rounder:
    digits: int = 2

    def __call__(self, number: float) -> float:
        return round(number, self.digits)


def local_callable() -> Any:
    class Shifted:
        by: int = 1

        def __call__(self, number: int) -> int:
            return number + self.by

    return flow(Shifted())


FLOWS = [
    price,
    scaled(3, int),
    flow(Rounder()),
    local_callable(),
    flow(functools.partial(round, ndigits=1)),
    flows.retry(price, 2) | flow(lambda cents: [cents for _ in range(2)]),
]
FUNCTIONS = [logged, abs, str.upper, functools.partial(round, ndigits=1), Line]
VALUES = [
    Line("tea", Size.SMALL),
    Invoice(lines=[Line("tea")], total=Decimal("1.50")),
    Point(1),
    Books(),
    {"b": frozenset({1, 2}), "a": (1.5, None, b"x", 2**70)},
    [dt.datetime(2024, 3, 1, tzinfo=dt.UTC), dt.timedelta(1), UUID(int=1), PurePosixPath("a/b")],
]


def report() -> str:
    """Return one line for each digest."""
    ledger = make_codec(Ledger)
    lines = [f"state {ledger.dump(Books(), {}).hex()}"]
    lines += [f"flow {each.meta.name} {fingerprint_of(each)}" for each in FLOWS]
    lines += [f"function {value_digest(each).hex()}" for each in FUNCTIONS]
    for each in VALUES:
        stored = values.dump(each, any_class=True).hex()
        lines.append(f"value {value_digest(each).hex()} {digests_of(each, None, each=False)}")
        lines.append(f"bytes {stored}")
    return "\n".join(lines)
