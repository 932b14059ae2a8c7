"""The flows of the nodes that tests start."""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from decimal import Decimal

from holon_actors import flow


@flow(idempotent=True)
async def double(x: int) -> int:
    await asyncio.sleep(0.005)
    return 2 * x


@flow(idempotent=False)
async def charge(customer: str) -> str:
    await asyncio.sleep(0.005)
    return customer


@dataclass
class Price:
    item: str
    money: Decimal


@flow
def price(item: str) -> list[Price]:
    return [Price(item, Decimal("1.50"))]


@flow
def exact(money: Decimal, data: bytes) -> list[str]:
    return [str(money), data.hex()]


@flow
def fail(text: str) -> None:
    raise ValueError(text)
