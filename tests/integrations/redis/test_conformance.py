"""A Redis consumer passes the conformance suite of `serving`."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Mapping
from typing import Any

import pytest
from redis.asyncio import Redis

from holon_actors import Engine
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.redis import RedisStreamConsumer
from tests.integrations.consuming_ways import ConsumerConformance, ConsumerWayIn, Replies


class TestRedis(ConsumerConformance):
    @pytest.fixture
    async def serving(
        self, redis_url: str, client: Redis, request: pytest.FixtureRequest
    ) -> AsyncIterator[Any]:
        replies, place = Replies(), request.node.name

        async def publish(flow: str, value: bytes, headers: Mapping[str, str]) -> None:
            fields: dict[Any, Any] = {"data": value, **headers}
            await client.xadd(f"{place}.{flow}", fields)

        def make(name: str, flow: Any, engine: Engine) -> RedisStreamConsumer:
            return RedisStreamConsumer(
                url=redis_url,
                stream=f"{place}.{name}",
                group="g",
                flow=flow,
                output=f"{place}.out",
                dlq=f"{place}.dead",
                max_attempts=1,
                engine=engine,
            )

        async def read() -> None:
            last: dict[Any, Any] = {f"{place}.out": "0", f"{place}.dead": "0"}
            while True:
                for stream, entries in await client.xread(last, block=1000) or ():
                    for each, fields in entries:
                        last[stream.decode()] = each
                        error = fields.get(b"error")
                        replies.take(
                            fields[b"call"].decode(), fields[b"data"], error and error.decode()
                        )

        ways = []

        async def start(**limits: int) -> ConsumerWayIn:
            ways.append(ConsumerWayIn(make, publish, replies))
            await ways[-1].start(**limits)
            return ways[-1]

        reading = asyncio.create_task(read())
        yield start
        for way in ways:
            await way.stop()
        await end_tasks(reading)
