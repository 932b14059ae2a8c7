"""Durable flows on a Kafka topic."""

from __future__ import annotations

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.integrations.kafka import KafkaRunner
from tests.integrations.kafka.conftest import Topics
from tests.integrations.tallies import TALLIES, make_counter

pytestmark = pytest.mark.timeout(300)


@flow(durable=True)
async def ship(x: int) -> int:
    return x + await flows.wait_for_event("paid", int)


async def test_each_record_gets_one_job_and_is_committed_while_that_waits(topics: Topics) -> None:
    topic, engine = await topics.new(), DurableEngine(":memory:")
    await topics.fill(topic, *[b"1"] * 40)
    known = {"bootstrap": topics.bootstrap, "topic": topic, "group": topic}
    async with KafkaRunner(flow=ship, store=engine, **known):
        await topics.until_committed(topic, topic, 40)
        assert len(await engine.jobs()) == 40


@pytest.mark.parametrize("kind", TALLIES)
async def test_a_runner_sends_to_a_key_and_asks_it(topics: Topics, kind, tmp_path) -> None:
    topic, store = await topics.new(), tmp_path / "tallies.db"
    await topics.fill(topic, *[b"%d" % amount for amount in range(1, 21)])
    known = {"bootstrap": topics.bootstrap, "topic": topic, "group": topic}
    async with (
        DurableEngine(store, entities=[kind]) as host,
        KafkaRunner(flow=make_counter(kind), store=store, **known),
    ):
        await topics.until_committed(topic, topic, 20)
        assert await host.ref(kind, "all").ask(0, 30) == 420
