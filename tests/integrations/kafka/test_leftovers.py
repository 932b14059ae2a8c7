"""The rows of `tests/test_leftovers.py` for Kafka."""

from __future__ import annotations

import asyncio
import json
from dataclasses import asdict
from typing import Any

import pytest
from aiokafka import AIOKafkaProducer

from holon_actors import flow
from holon_actors.integrations.kafka import KafkaRunner
from tests.integrations.kafka.conftest import Topics, running
from tests.support.leftovers import Payload, assert_no_leftovers


@pytest.mark.parametrize("fails", [False, pytest.param(True, marks=pytest.mark.full)])
async def test_a_runner_leaves_nothing_behind(topics: Topics, fails: bool) -> None:
    topic = await topics.new(partitions=1)
    options: dict[str, Any] = {
        "max_attempts": 1,
        "output": await topics.new(),
        "dlq": await topics.new(),
    }
    has_run = asyncio.Semaphore(0)

    @flow
    async def measure(payload: Payload) -> int:
        has_run.release()
        if fails:
            raise ValueError("corrupt")
        return len(payload.text)

    async def consume_one() -> None:
        await producer.send_and_wait(topic, json.dumps(asdict(Payload())).encode())
        await has_run.acquire()

    async with (
        running(AIOKafkaProducer(bootstrap_servers=topics.bootstrap)) as producer,
        KafkaRunner(flow=measure, bootstrap=topics.bootstrap, topic=topic, group=topic, **options),
    ):
        await assert_no_leftovers(consume_one, has_cycles=fails)
