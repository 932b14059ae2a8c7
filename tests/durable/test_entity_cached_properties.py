"""A change to the value of a cached property is not stored, so it is logged."""

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field
from decimal import Decimal
from functools import cached_property
from random import Random

import pytest
from pydantic import BaseModel

from holon_actors.durable import Entity
from tests.durable.kit import simulated
from tests.durable.test_entity_values import Meter, warned  # noqa: F401

runs = Counter()


class Cached:
    @cached_property
    def seen(self):
        return []

    @cached_property
    def meter(self):
        return Meter()

    @cached_property
    def total(self):
        return sum(self.items)

    @cached_property
    def parts(self):
        return {"items": self.items, "noise": Random()}

    @cached_property
    def grid(self):
        return {(x, 0): [] for x in range(3)}

    @cached_property
    def rates(self):
        runs["rates"] += 1
        return {"euro": Decimal(1)}


@dataclass
class Cart(Cached):
    items: list[int] = field(default_factory=list)


class Model(Cached, BaseModel):
    items: list[int] = []


@dataclass
class Carts:
    carts: list[Cart] = field(default_factory=lambda: [Cart([7]), Cart()])


async def handle(world, state, use, messages):
    class Till(Entity[state]):
        def receive(self, message, sender):
            if message:
                use(self.state.carts[1] if state is Carts else self.state, message)

    node = await world.start(entities=[Till])
    for message in messages:
        with suppress(TypeError):
            await world.client.ref(Till, "t").ask(message)
    await world.stop(node)


def advance(cart, by):
    cart.meter.count += by


def add_to_total(cart, amount):
    vars(cart)["total"] = cart.total + amount


@pytest.mark.parametrize("state", [Cart, Model, Carts])
@pytest.mark.parametrize(
    ("name", "use", "messages"),
    [
        ("seen", lambda cart, number: cart.seen.append(number), [1]),
        ("meter", advance, [1, 2]),
        ("meter", advance, [*[0] * 20, 1, 2]),
        ("meter", advance, [*[0] * 20, 1, 2, "fails"]),
        ("rates", lambda cart, number: cart.rates.update(euro=Decimal(number)), [1, 2]),
        ("grid", lambda cart, number: cart.grid[0, 0].append(number), [1, 2]),
        ("grid", lambda cart, y: cart.grid.update({(0, y): cart.grid.popitem()[1]}), [1, 2]),
        ("total", add_to_total, [1, 2]),
    ],
)
@simulated
async def test_the_change_of_a_cached_value_is_logged(world, warned, state, name, use, messages):  # noqa: F811
    await handle(world, state, use, messages)
    assert [text.split("'")[1] for text in warned] == [name]


@pytest.mark.parametrize("state", [Cart, Model, Carts])
@simulated
async def test_a_cache_that_follows_the_fields_is_not_logged(world, warned, state):  # noqa: F811
    def add(cart, number):
        cart.items.append(number)
        vars(cart).pop("total", None)
        cart.parts["items"].append(number)
        return cart.total * cart.rates["euro"], cart.seen, cart.parts["noise"].random()

    runs.clear()
    await handle(world, state, add, range(1, 6))
    assert (warned, runs) == ([], {"rates": 1})


@simulated
async def test_a_value_is_followed_from_the_start_and_through_copies_of_the_state(world, warned):  # noqa: F811
    class Till(Entity[Model]):
        def started(self):
            assert self.state.rates

        def receive(self, message, sender):
            self.state = self.state.model_copy(update={"items": [message]})
            self.state.rates["pound"] = message

    runs.clear()
    await world.start(entities=[Till])
    await world.client.ref(Till, "t").ask(1)
    assert ([text.split("'")[1] for text in warned], runs) == (["rates"], {"rates": 1})


@dataclass
class Queue(Carts):
    @cached_property
    def order(self):
        return [*self.carts]


@pytest.mark.parametrize("is_reordered", [True, False])
@simulated
async def test_stored_objects_count_only_by_their_place(world, warned, is_reordered):  # noqa: F811
    def use(queue, number):
        queue.order[0].items.append(number)
        queue.order.reverse() if is_reordered else queue.carts.pop()

    await handle(world, Queue, use, [1, 2])
    assert len(warned) == is_reordered
