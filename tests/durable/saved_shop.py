"""The flows of the files in `saved_histories/`, which later versions must still replay."""

from dataclasses import dataclass
from datetime import date
from decimal import Decimal

from holon_actors import flow, flows

ran = []


@dataclass
class Order:
    item: str
    price: Decimal
    due: date


class Declined(Exception):
    pass


@flow
async def reserve(order: Order) -> Order:
    ran.append("reserve")
    return order


@flow
async def render(item: str) -> bytes:
    ran.append("render")
    return item.encode() * 200


@flow
async def charge(price: Decimal, invoice: bytes) -> str:
    ran.append("charge")
    if price > 100:
        raise Declined(f"{price} is over the limit")
    return "paid"


@flow
async def release(order: Order) -> None:
    ran.append("release")


@flow(durable=True)
async def ship(item: str) -> str:
    await render(item)
    return f"{item} is shipped"


@flow(durable=True, version="1")
async def order(given: Order) -> str:
    reserved = await reserve(given)
    try:
        invoice = await render(reserved.item)
        await flows.sleep(0.001)
        await flows.wait_for_event("approved", bool)
        await charge(reserved.price, invoice)
    except BaseException:
        await release(reserved)
        raise
    return await flows.child(ship)(reserved.item)
