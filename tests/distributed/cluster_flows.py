"""Flows for tests of clusters in processes of their own."""

from __future__ import annotations

import asyncio
import logging
import threading
from dataclasses import dataclass

from holon_actors import flow


@dataclass
class Price:
    item: str
    money: float


@flow
def price(item: str) -> Price:
    return Price(item, 1.5)


@flow
def square(x: int) -> int:
    return x * x


@flow
def total(numbers: list[int], factor: int = 1) -> int:
    logging.getLogger("sums").warning("%d numbers", len(numbers))
    return factor * sum(numbers)


@flow
def fail(text: str) -> None:
    raise ValueError(text)


@flow
def lock() -> object:
    return threading.Lock()


@flow
async def wait() -> None:
    await asyncio.Event().wait()
