"""A Kafka runner passes the conformance suite of `serving`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from typing import Any
from uuid import uuid4

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

from holon_actors import Engine
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.kafka import KafkaRunner
from tests.integrations.consuming_ways import ConsumerConformance, ConsumerWayIn, Replies
from tests.integrations.kafka.conftest import Topics, running
from tests.serving.conformance import FLOWS

pytestmark = pytest.mark.timeout(120)  # the first test waits for the broker


class TestKafka(ConsumerConformance):
    @pytest.fixture
    async def serving(self, topics: Topics, request: pytest.FixtureRequest) -> AsyncIterator[Any]:
        replies, place = Replies(), f"{request.node.name}-{uuid4().hex[:6]}"
        sources = {name: f"{place}.{name}" for name in FLOWS}
        results = f"{place}.out", f"{place}.dead"
        await topics.make(*sources.values(), *results, partitions=1)
        producer = AIOKafkaProducer(bootstrap_servers=topics.bootstrap)

        async def publish(flow: str, value: bytes, headers: Mapping[str, str]) -> None:
            sent = [(name, text.encode()) for name, text in headers.items()]
            await producer.send_and_wait(sources[flow], value, headers=sent)

        def make(name: str, flow: Any, engine: Engine) -> KafkaRunner:
            return KafkaRunner(
                bootstrap=topics.bootstrap,
                topic=sources[name],
                group=f"{sources[name]}.group",
                flow=flow,
                output=results[0],
                dlq=results[1],
                max_attempts=1,
                engine=engine,
            )

        async def read(consumer: AIOKafkaConsumer) -> None:
            async for record in consumer:
                headers = {name: value.decode() for name, value in record.headers}
                replies.take(headers["call"], record.value, headers.get("holon-error"))

        ways = []

        async def start(**limits: int) -> ConsumerWayIn:
            ways.append(ConsumerWayIn(make, publish, replies))
            await ways[-1].start(**limits)
            return ways[-1]

        consumer = AIOKafkaConsumer(
            *results, bootstrap_servers=topics.bootstrap, auto_offset_reset="earliest"
        )
        async with running(producer), running(consumer):
            reading = asyncio.create_task(read(consumer))
            yield start
            for way in ways:
                await way.stop()
            await end_tasks(reading)
