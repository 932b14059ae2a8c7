"""A runner works through a backlog on a real Kafka, also when that is far away."""

from __future__ import annotations

import asyncio

import pytest

from holon_actors.integrations.kafka import KafkaRunner
from tests.integrations.broker_link import KafkaLink
from tests.integrations.kafka.conftest import Topics
from tests.support.waiting import until


def link_to(topics: Topics, delay_s: float = 0.0) -> KafkaLink:
    return KafkaLink(int(topics.bootstrap.rpartition(":")[2]), delay_s=delay_s)


@pytest.mark.matrix
@pytest.mark.parametrize("guarantee", ["exactly-once", "at-least-once"])
async def test_a_stop_commits_all_that_has_run_on_a_distant_broker(topics: Topics, guarantee):
    finished = []

    async def document(number: int) -> str:
        finished.append(number)
        return "x" * 10_000

    name, output = await topics.new(1), await topics.new(1)
    await topics.fill(name, *(b"%d" % number for number in range(2_000)))
    options = {"topic": name, "group": name, "output": output, "guarantee": guarantee}
    link = link_to(topics, delay_s=0.02)
    async with link, KafkaRunner(bootstrap=link.address, flow=document, **options):
        await until(lambda: len(finished) > 50)
    keys = [record.key for record in await topics.read(output)]
    assert sorted(keys) == sorted(b"k%d" % number for number in finished)
    assert await topics.committed(name, name) == len(finished) < 2_000


@pytest.mark.full
async def test_the_records_of_a_full_partition_are_fetched_once(topics: Topics):
    async def handle(value: bytes) -> None:
        await asyncio.sleep(0.002)

    name = await topics.new(1)
    await topics.fill(name, *[b"x" * 100] * 6_000)
    options = {"topic": name, "group": name, "format": "bytes"}
    link = link_to(topics)
    async with link, KafkaRunner(bootstrap=link.address, flow=handle, **options) as runner:
        await until(lambda: runner.counts["done"] == 6_000)
    assert link.response_bytes < 1_500_000  # The topic has about 700 kB.
