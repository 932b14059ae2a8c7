"""A suite whose test lacks the `loop_scope` of its fixture."""

import pytest
import pytest_asyncio
from meters import Meter

from holon_actors import ActorSystem, AskTimeout


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def meter():
    async with ActorSystem("tests") as system:
        yield system.spawn(Meter)


@pytest.mark.asyncio
async def test_the_ask_names_the_cause(meter):
    with pytest.raises(AskTimeout, match="event loop"):
        await meter.ask(Meter.add(1), timeout=0.1)
