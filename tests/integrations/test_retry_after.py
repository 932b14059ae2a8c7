"""A consumer waits for the `RetryAfter` of its flow, and tells the flow its attempt."""

import asyncio

import pytest

from holon_actors import current_call, flow, flows
from holon_actors.testing import Simulation
from tests.integrations.scripted_broker import Broker, ScriptedConsumer


@pytest.mark.slow
@pytest.mark.parametrize("letters", ["dead", None])
def test_a_consumer_waits_for_retry_after_and_counts_its_attempts(letters):
    starts = []

    @flow
    async def limited(x: int) -> int:
        starts.append((current_call().attempt, asyncio.get_running_loop().time()))
        if len(starts) <= 3:
            raise flows.RetryAfter(3)
        return x

    async def scenario(_):
        broker = Broker(b"1")
        async with ScriptedConsumer(broker, limited, max_attempts=3, letters=letters):
            await asyncio.sleep(10)
        return broker.settled

    (settled,) = Simulation(seed=1, time_max=1_000).run(scenario)
    expected = [(1, 0), (2, 3), (3, 6), (4, 9)][: 3 if letters else 4]
    assert [(number, round(at - starts[0][1])) for number, at in starts] == expected
    assert settled.reason == ("RetryAfter: retry after 3 s" if letters else None)
