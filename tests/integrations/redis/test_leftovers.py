"""The rows of `tests/test_leftovers.py` for Redis."""

from __future__ import annotations

import asyncio
import json
from dataclasses import asdict
from uuid import uuid4

import pytest
from redis.asyncio import Redis

from holon_actors import flow
from holon_actors.integrations.redis import RedisStreamConsumer
from tests.support.leftovers import Payload, assert_no_leftovers


@pytest.mark.parametrize("fails", [False, pytest.param(True, marks=pytest.mark.full)])
async def test_a_consumer_leaves_nothing_behind(client: Redis, redis_url: str, fails: bool) -> None:
    stream = f"uploads-{uuid4().hex}"
    has_run = asyncio.Semaphore(0)

    @flow
    async def measure(payload: Payload) -> int:
        has_run.release()
        if fails:
            raise ValueError("corrupt")
        return len(payload.text)

    async def consume_one() -> None:
        await client.xadd(stream, {"data": json.dumps(asdict(Payload()))})
        await has_run.acquire()

    async with RedisStreamConsumer(
        url=redis_url, stream=stream, group="g", flow=measure, dlq=f"{stream}.dlq", max_attempts=1
    ):
        await assert_no_leftovers(consume_one, has_cycles=fails)
    await client.delete(stream, f"{stream}.dlq")
