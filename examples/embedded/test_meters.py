"""Tests that share an actor system. See docs/how-to/test-actors.md."""

from dataclasses import dataclass

import pytest
import pytest_asyncio
from meters import Meter

from holon_actors import ActorSystem, StoredActor, handler

pytestmark = pytest.mark.asyncio(loop_scope="module")


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def system():
    async with ActorSystem("tests", ask_timeout=30) as system:
        yield system


async def test_a_meter_adds_up(system):
    meter = system.spawn(Meter, dispatcher="process")
    meter.tell(Meter.add(1))
    assert await meter.ask(Meter.add(2)) == 3


class FullMeter(Meter):
    @handler
    def add(self, amount: int) -> int:
        return 100


async def test_a_subclass_takes_the_same_message(system):
    assert await system.spawn(FullMeter).ask(Meter.add(1)) == 100


@dataclass
class Reading:
    total: int = 0


class StoredMeter(StoredActor[Reading]):
    @handler
    def add(self, amount: int) -> int:
        self.state.total += amount
        return self.state.total


async def test_each_key_has_its_own_total(system):
    system.cluster.host(StoredMeter, store=":memory:")
    assert await system.cluster.ref(StoredMeter, "gas").ask(StoredMeter.add(2)) == 2
    assert await system.cluster.ref(StoredMeter, "water").ask(StoredMeter.add(1)) == 1
