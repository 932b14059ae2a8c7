"""Restate's host in the `objects-*` works. It imports nothing that only the caller needs."""

from datetime import timedelta
from typing import Any

import restate
from pydantic import BaseModel, Field

from benchmarks.workers._objects import report_receipt
from benchmarks.workers._orders import Order, new_order

_NO_JOURNAL: dict[str, Any] = {"journal_retention": timedelta(0)}
_NO_RETENTION: dict[str, Any] = _NO_JOURNAL | {"idempotency_retention": timedelta(0)}

small = restate.VirtualObject("Small")
large = restate.VirtualObject("Large")
# Without lazy state, each call would get all seats.
hall = restate.VirtualObject("Hall", enable_lazy_state=True)


class Seat(BaseModel):
    """One entry of many."""

    owner: str = ""
    bookings: int = 0


class CountWithOrder(BaseModel):
    """The state of 2 kB."""

    total: int = 0
    order: Order = Field(default_factory=lambda: new_order(0))


async def _change_total(context: restate.ObjectContext, amount: int) -> int:
    total: int = (await context.get("total") or 0) + amount
    context.set("total", total)
    return total


@small.handler("add", **_NO_RETENTION)
async def _add(context: restate.ObjectContext, amount: int) -> int:
    return await _change_total(context, amount)


@small.handler("add_once", **_NO_JOURNAL)
async def _add_once(context: restate.ObjectContext, amount: int) -> int:
    return await _change_total(context, amount)


@small.handler("transfer", **_NO_RETENTION)
async def _transfer(context: restate.ObjectContext, target_and_port: list[Any]) -> int:
    target, port = target_and_port
    context.object_send(_take, key=target, arg=port)
    return await _change_total(context, -1)


@small.handler("take", **_NO_RETENTION)
async def _take(context: restate.ObjectContext, port: int) -> None:
    await _change_total(context, 1)
    report_receipt(context.key(), port)


@large.handler("add", **_NO_RETENTION)
async def _add_beside_order(context: restate.ObjectContext, amount: int) -> int:
    state = await context.get("state", type_hint=CountWithOrder) or CountWithOrder()
    state.total += amount
    context.set("state", state)
    return int(state.total)


@large.handler("read", kind="shared", **_NO_RETENTION)
async def _read(context: restate.ObjectSharedContext, _unused: int) -> int:
    state = await context.get("state", type_hint=CountWithOrder) or CountWithOrder()
    return int(state.total)


@hall.handler("add_seats", **_NO_RETENTION)
async def _add_seats(context: restate.ObjectContext, start_and_end: list[int]) -> int:
    start, end = start_and_end
    for number in range(start, end):
        context.set(f"seat-{number}", Seat())
    return end


@hall.handler("book", **_NO_RETENTION)
async def _book(context: restate.ObjectContext, number: int) -> int:
    name = f"seat-{number}"
    seat = await context.get(name, type_hint=Seat)
    assert seat is not None
    bookings: int = seat.bookings + 1
    context.set(name, Seat(owner=f"user-{number}", bookings=bookings))
    return bookings


def make_app() -> Any:
    """Return the ASGI application of the Python host."""
    return restate.app([small, large, hall])
