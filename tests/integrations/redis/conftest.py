"""A real Redis for the tests of this folder, or that of HOLON_REDIS_URL."""

from __future__ import annotations

import os
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from typing import Any

import pytest
from redis.asyncio import Redis

from tests.support.services.redis import RedisServer
from tests.support.services.redis_groups import RedisCluster, RedisWithSentinel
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


@pytest.fixture
def start_redis(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., RedisServer]]:
    """Start servers for one test, with the arguments of `RedisServer`."""
    servers: list[RedisServer] = []

    def start(*options: str, **settings: Any) -> RedisServer:
        try:
            servers.append(RedisServer(tmp_path_factory.mktemp("redis"), *options, **settings))
        except ServiceMissing as error:
            skip_or_fail(error)
        servers[-1].start()
        return servers[-1]

    yield start
    for server in servers:
        server.kill()


def _running(make: Callable[[], Any]) -> Iterator[Any]:
    try:
        servers = make()
    except ServiceMissing as error:
        skip_or_fail(error)
    try:
        servers.start()
        yield servers
    finally:
        servers.stop()


@pytest.fixture
def sentinel(tmp_path: Path) -> Iterator[RedisWithSentinel]:
    """A primary, its replica and a Sentinel, for one test."""
    yield from _running(lambda: RedisWithSentinel(tmp_path))


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[RedisCluster]:
    """A cluster with replicas, for one test."""
    yield from _running(lambda: RedisCluster(tmp_path, replicas=True))
