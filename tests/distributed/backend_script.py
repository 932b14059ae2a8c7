"""A user's script for a Dask or Ray cluster, whose address is its argument. It fails if a result is
wrong. It needs a module `tax_rates` beside it.
"""

from __future__ import annotations

import asyncio
import enum
import sys
import time
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NamedTuple

import pydantic

from holon_actors import flow, message
from holon_actors.distributed import Coordinator


class Size(enum.Enum):
    SMALL = 1
    LARGE = 2


class Place(NamedTuple):
    city: str = "Köln"


class Customer(pydantic.BaseModel):
    name: str = "Ada"


@dataclass
class Item:
    price: int
    size: Size = Size.LARGE
    tags: list[str] = field(default_factory=list)


@message
class Order:
    items: list[Item]
    customer: Customer
    place: Place = field(default_factory=Place)


@dataclass(frozen=True, kw_only=True)
class Bill:
    total: int
    to: str = ""


@flow
def bill(order: Order) -> Bill:
    import tax_rates

    net = sum(item.price * item.size.value for item in order.items)
    return Bill(total=net * (100 + tax_rates.PERCENT) // 100, to=order.customer.name)


@flow
def length(data: bytes) -> int:
    return len(data)


@flow
def hang(path: str) -> None:
    print("hanging")  # noqa: T201
    while not Path(path).exists():
        time.sleep(0.01)


RATE = 1


class Model:
    def predict(self) -> int:
        return RATE


async def check_plain_class(coordinator: Coordinator) -> None:
    global RATE
    model = await coordinator.execute(lambda model: model, Model())
    assert type(model) is Model
    RATE = 2
    assert model.predict() == 2


async def check_references(coordinator: Coordinator) -> None:
    import ray

    def reader_of(reference: Any) -> Any:
        return lambda _: ray.get(reference)

    for value in (1, 2):
        assert await coordinator.execute(reader_of(ray.put(value)), 0) == value
    returned = await coordinator.execute(lambda given: ray.put(ray.get(given) + 1), ray.put(3))
    assert ray.get(returned) == 4
    actor: Any = ray.remote(num_cpus=0)(Model).remote()
    assert await coordinator.execute(lambda _: ray.get(actor.predict.remote()), 0) == RATE


async def main(url: str) -> None:
    order = Order([Item(5), Item(10, Size.SMALL)], Customer())
    async with Coordinator(backend=url) as coordinator:
        async with Coordinator(backend=url) as other:
            assert await other.execute(bill, order) == Bill(total=24, to="Ada")
        assert await coordinator.execute(length, bytes(2**21), hash_key="ada") == 2**21
        await check_plain_class(coordinator)
        if url.startswith("ray://"):
            await check_references(coordinator)
        end = Path(__file__).with_name("end")
        job = await coordinator.submit(hang, str(end))
        while not (await coordinator.describe(job.id)).log:  # noqa: ASYNC110  # it has no event
            await asyncio.sleep(0.05)
        await coordinator.cancel(job.id)
        end.touch()
        assert await coordinator.execute(bill, order) == Bill(total=24, to="Ada")


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
