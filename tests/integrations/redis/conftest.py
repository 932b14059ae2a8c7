"""A real Redis for the tests of this folder, or that of HOLON_REDIS_URL."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Iterator

import pytest
from redis.asyncio import Redis

from tests.support.services.redis import RedisServer
from tests.support.services.server import ServiceMissing, skip_or_fail


@pytest.fixture(scope="session")
def redis_url(tmp_path_factory: pytest.TempPathFactory) -> Iterator[str]:
    known = os.environ.get("HOLON_REDIS_URL")
    if known:
        yield known
        return
    try:
        server = RedisServer(tmp_path_factory.mktemp("redis"))
    except ServiceMissing as error:
        skip_or_fail(error)
    server.start()
    yield server.url
    server.stop()


@pytest.fixture
async def client(redis_url: str) -> AsyncIterator[Redis]:
    """Look at what the product has done."""
    async with Redis.from_url(redis_url) as found:
        yield found
