"""A real Redis is away: for more than a minute in `make soak`, else for a moment."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

import pytest
from redis.asyncio import Redis

from holon_actors import flow
from holon_actors.integrations.redis import RedisStreamConsumer
from holon_actors.integrations.redis import source as sources
from tests.integrations.outages import hang_first_session, silent_s, wait_out_outage
from tests.support.services.redis import RedisServer
from tests.support.services.server import ServiceMissing, skip_or_fail
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(300)


@contextmanager
def own_server(folder: Path, *, durable: bool) -> Iterator[RedisServer]:
    try:
        server = RedisServer(folder, durable=durable)
    except ServiceMissing as error:
        skip_or_fail(error)
    try:
        server.start()
        yield server
    finally:
        server.kill()


async def add(server: RedisServer, numbers: range) -> None:
    async with Redis.from_url(server.url) as client:
        for number in numbers:
            await client.xadd("in", {"data": str(number)})


async def test_a_server_that_is_away_for_a_minute_is_waited_for_and_no_entry_is_lost(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    begun, gate = set[int](), asyncio.Event()

    @flow
    async def wait(x: int) -> int:
        begun.add(x)
        await gate.wait()
        return x

    with own_server(tmp_path, durable=True) as server:
        await add(server, range(30))  # some run, some wait in the consumer, and some in the stream
        async with RedisStreamConsumer(
            url=server.url, stream="in", group="g", flow=wait, output="out"
        ) as consumer:
            await until(lambda: begun)
            server.kill()
            gate.set()
            await wait_out_outage(consumer, caplog)
            assert "unreachable" in str(consumer.why_not_ready)
            assert "127.0.0.1" not in str(consumer.why_not_ready)
            server.start()
            await until(lambda: consumer.counts["done"] >= 30, within_s=90.0)
        async with Redis.from_url(server.url) as client:
            assert {int(fields[b"data"]) for _, fields in await client.xrange("out")} == {
                *range(30)
            }
            assert (await client.xpending("in", "g"))["pending"] == 0
    assert "ConsumerStuck" not in caplog.text


async def test_a_client_that_hangs_is_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    hang_first_session(sources.RedisSource, monkeypatch)
    with own_server(tmp_path, durable=False) as server:
        await add(server, range(3))
        async with RedisStreamConsumer(url=server.url, stream="in", group="g", flow=abs) as found:
            await until(lambda: found.counts["done"] == 3, within_s=60.0)
    assert "ConsumerStuck" in caplog.text


async def test_a_consumer_without_room_shows_that_its_server_answers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sources, "LAG_S", 0.0)
    monkeypatch.setattr(sources, "WAIT_MS", 50)
    gate, seen = asyncio.Event(), list[float]()

    @flow
    async def wait(x: int) -> None:
        await gate.wait()

    def has_heard_again() -> bool:
        seen.append(silent_s(consumer))
        return sum(later < earlier for earlier, later in pairwise(seen)) > 2

    with own_server(tmp_path, durable=False) as server:
        await add(server, range(5))
        async with RedisStreamConsumer(
            url=server.url, stream="in", group="g", flow=wait, concurrency=1
        ) as consumer:
            await until(lambda: consumer.lag == 3)  # it has taken two
            await until(has_heard_again)
            gate.set()


async def test_a_server_that_comes_back_empty_gets_the_group_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    monkeypatch.setattr(sources, "LAG_S", 0.0)  # as after a longer outage
    with own_server(tmp_path, durable=False) as server:
        async with RedisStreamConsumer(url=server.url, stream="in", group="g", flow=abs) as found:
            server.kill()
            await until(lambda: "the broker is unreachable" in caplog.text)
            server.start()
            await add(server, range(1))
            await until(lambda: found.counts["done"])
    assert "no such key" not in caplog.text
