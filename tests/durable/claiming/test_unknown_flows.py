"""An engine warns of queued jobs that no engine can run."""

import asyncio
import logging

import pytest

from tests.durable.kit import simulated


@pytest.mark.slow
@pytest.mark.parametrize("key", [None, "customer"])
@simulated
async def test_an_engine_warns_once_of_a_flow_that_no_engine_has(world, caplog, key):
    logging.getLogger("holon_actors.durable").filters.clear()  # a simulation drops all records
    await world.start(world.step("first"))
    await world.start(world.step("second"))
    for _ in range(20):
        await world.client.submit("lost", key=key)
        await world.client.submit("second", key=key)
        await asyncio.sleep(1)
    warnings = [each for each in caplog.messages if "stay queued" in each]
    assert len(warnings) == 2
    assert all("flow 'lost' is not registered" in each for each in warnings)
