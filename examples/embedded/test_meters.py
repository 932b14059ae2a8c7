"""Tests that share an actor system. See docs/how-to/test-actors.md."""

import pytest
import pytest_asyncio
from meters import Meter

from holon_actors import ActorSystem, handler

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
