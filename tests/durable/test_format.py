"""A store of format 1, as its first version has written it, opens and continues.

`format-1.json` has its rows. Never write that file again: add another one for a new format.
"""

from __future__ import annotations

import asyncio
import json
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path

import pytest

from holon_actors import flow, flows
from holon_actors.durable import Schedule
from holon_actors.persistence.rows.layouts import Outcome, pack
from holon_actors.storage.store import ABSENT, Write
from tests.durable.bank import Account, Deposit, Read, action
from tests.durable.kit import simulated

ROWS = json.loads(Path(__file__).with_name("format-1.json").read_text())


@dataclass
class Order:
    item: str
    price: Decimal


@action
def remind(account):
    account.emit("reminded")
    account.remind("interest", Deposit(100), after="10min")


def application(world):
    """Return the flows of the store, and the options of its engine."""
    reserve, ship = world.step("reserve"), world.step("ship")

    @flow(durable=True, name="order")
    async def order(given: Order) -> Order:
        await reserve(given)
        await flows.sleep(1)
        if given.item == "book":
            await flows.sleep("5min")
        elif given.item == "lamp":
            await flows.wait_for_event("approved", bool)
        elif given.item == "none":
            raise KeyError(given.item)
        return await flows.child(ship)(given)

    return [order, ship], {"entities": [Account], "schedules": [Schedule(reserve, every="1h")]}


async def fill(world):
    """Leave what `format-1.json` has."""
    registered, options = application(world)
    node = await world.start(*registered, **options)
    for item in ("pen", "book", "lamp", "none"):
        await world.client.submit(registered[0], Order(item, Decimal("1.50")), id=item)
    ada = world.client.ref(Account, "ada")
    await ada.ask(Deposit(5), id="opening")
    await ada.ask(remind)
    await asyncio.sleep(3)
    await world.stop(node)
    await ada.send(Deposit(20))


@pytest.mark.slow
@simulated
async def test_the_jobs_and_entities_of_format_1_continue(world):
    rows = [map(bytes.fromhex, row) for row in ROWS.items()]
    world.sim.store().table.commit([Write(key, ABSENT, 1, value) for key, value in rows])
    await asyncio.sleep(10)  # to a time after the last write
    registered, options = application(world)
    await world.start(*registered, **options)
    client, ada = world.client, world.client.ref(Account, "ada")
    await client.send_event("lamp", "approved", True)
    for item in ("pen", "lamp", "book"):
        order = Order(item, Decimal("1.50"))
        assert await client.execute(registered[0], order, id=item) == order
    with pytest.raises(KeyError, match="none"):
        await client.job("none")
    assert world.runs == {"ship": 2}
    assert 300 < world.sim.time() < 305
    assert await ada.ask(Deposit(5), id="opening") == 5
    await asyncio.sleep(305)
    assert (await ada.ask(Read())).amount == 125
    assert [each async for each in ada.history()] == [(1, "reminded")]
    assert [each.name for each in await client.schedules()] == ["reserve"]


def test_a_row_with_a_field_of_a_later_version_is_read():
    assert Outcome.of(pack(False, b"", 1.0, False, "later")) == Outcome(False, b"", 1.0)
