"""The realistic value of the benchmarks: an order of 20 lines, which is about 2 kB as JSON."""

from datetime import UTC, datetime
from uuid import UUID

from pydantic import BaseModel


class Line(BaseModel):
    """One article of an order."""

    sku: str
    title: str
    quantity: int
    cents: int
    weight: float


class Order(BaseModel):
    """`number` tells one order of a benchmark from another."""

    number: int
    customer_id: UUID
    created: datetime
    note: str | None
    lines: list[Line]


_FIRST = Order(
    number=0,
    customer_id=UUID("12345678-1234-5678-1234-567812345678"),
    created=datetime(2026, 1, 2, 3, 4, 5, tzinfo=UTC),
    note=None,
    lines=[
        Line(sku=f"sku-{n}", title=f"Article {n}", quantity=n + 1, cents=995 + n, weight=n + 0.25)
        for n in range(20)
    ],
)


def new_order(number: int) -> Order:
    """Return an order. It shares its lines with the others, so that making it takes no time."""
    return _FIRST.model_copy(update={"number": number})


def same_order(order: Order) -> Order:
    """Return the input."""
    return order
