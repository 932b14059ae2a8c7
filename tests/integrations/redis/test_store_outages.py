"""Stores and locks on a real Redis that is full, evicts keys or loses them."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest
from redis.exceptions import OutOfMemoryError

from holon_actors import ActorSystem, flow
from holon_actors.actors.metrics import read_system
from holon_actors.integrations.redis import (
    LockLost,
    RedisLock,
    RedisStore,
    RedisStreamConsumer,
    eviction,
)
from holon_actors.integrations.redis.connection import connect, disconnect, is_outage, rejection
from holon_actors.integrations.redis.scripts import BEGIN_KEY, LOCK
from holon_actors.integrations.store_outages import is_store_outage
from holon_actors.serving import Record
from holon_actors.telemetry import store_losses
from tests.support.services.redis import RedisServer
from tests.support.waiting import until

pytestmark = pytest.mark.full

Start = Callable[..., RedisServer]
VERSIONS = pytest.mark.parametrize("version", [None, "6.2"])


@flow(pure=True)
async def double(x: int) -> int:
    return 2 * x


@pytest.fixture(autouse=True)
def _no_earlier_checks() -> None:
    eviction.eviction_check.cache_clear()


async def use_all(url: str) -> None:
    async with RedisStore(url) as store, RedisLock(url=url, name="report"):
        await store.begin("k", "print", 10.0, again=False)
        await double.rate_limit("1000/s", store=store)(1)


@VERSIONS
async def test_a_policy_that_evicts_is_named_once_for_each_use(
    start_redis: Start, caplog: pytest.LogCaptureFixture, version: str | None
) -> None:
    url = start_redis(
        "--maxmemory", "50mb", "--maxmemory-policy", "volatile-ttl", version=version
    ).url
    async with RedisStore(url) as store:
        await double.memoize(ttl=60, store=store)(1)
    assert not caplog.messages  # a cache may be evicted
    await use_all(url)
    await use_all(url)
    assert ["volatile-ttl" in each for each in caplog.messages] == [True] * 3
    assert all(risk in caplog.text for risk in (eviction.KEYS, eviction.LOCKS, eviction.LIMITS))


@pytest.mark.parametrize(
    "options",
    [
        ("--maxmemory", "50mb"),
        ("--maxmemory-policy", "allkeys-lru"),
        ("--rename-command", "INFO", ""),
    ],
)
async def test_there_is_no_warning_unless_redis_says_that_it_evicts(
    start_redis: Start, caplog: pytest.LogCaptureFixture, options: tuple[str, ...]
) -> None:
    await use_all(start_redis(*options).url)
    assert not caplog.messages


async def test_a_later_change_of_the_policy_and_evictions_are_logged(
    start_redis: Start, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(eviction, "CHECK_S", 0.0)
    monkeypatch.setattr(store_losses, "_counts", Counter())
    server = start_redis()
    async with RedisStore(server.url) as store:
        await store.begin("first", "print", 10.0, again=False)
        server.command("CONFIG SET", "maxmemory-policy", "volatile-lru", "maxmemory", 1)
        await until(lambda: not server.command("DBSIZE"))
        server.command("CONFIG SET", "maxmemory", "50mb")
        await store.begin("second", "print", 10.0, again=False)
    assert "volatile-lru" in caplog.text
    assert "has evicted 1 keys" in caplog.text
    async with ActorSystem("shop") as system:
        assert 'holon_store_losses_total{cause="evicted"} 1' in read_system(system).text()


@pytest.mark.parametrize("step", ["renew", "finish"])
async def test_the_lost_key_of_a_running_call_is_written_again(
    start_redis: Start, caplog: pytest.LogCaptureFixture, step: str
) -> None:
    server = start_redis()
    async with RedisStore(server.url) as store, RedisStore(server.url) as other:
        await store.begin("k", "print", 60.0, again=False)
        server.command("FLUSHALL")
        if step == "renew":
            await store.renew("k", 60.0)
            assert await other.begin("k", "print", 1.0, again=True) == Record("print", "running")
        await store.finish("k", b"answer", 60.0)
        assert await other.begin("k", "print", 1, again=True) == Record("print", "done", b"answer")
    assert caplog.text.count("Redis lost the idempotency key") == 1


async def test_a_response_is_stored_once_redis_has_room_again(start_redis: Start) -> None:
    server = start_redis()
    async with RedisStore(server.url) as store:
        await store.begin("k", "print", 60.0, again=False)
        server.command("CONFIG SET", "maxmemory", 1)
        with pytest.raises(OutOfMemoryError):
            await store.finish("k", b"answer", 60.0)
        server.command("CONFIG SET", "maxmemory", 0)
        await until(lambda: server.command("HGET", "holon:call:k", "answer") == "answer")


@pytest.mark.parametrize(
    ("version", "setting"),
    [(None, "maxmemory"), ("6.2", "maxmemory"), (None, "min-replicas-to-write")],
)
async def test_while_writes_are_rejected_results_are_computed_and_limits_report_an_outage(
    start_redis: Start, caplog: pytest.LogCaptureFixture, version: str | None, setting: str
) -> None:
    server = start_redis(version=version)

    @flow(pure=True, name="fill")
    async def fill(x: int) -> int:
        server.command("CONFIG SET", setting, 1)
        return x

    async with RedisStore(server.url) as store:
        assert [await fill.memoize(ttl=60, store=store)(x) for x in (1, 2)] == [1, 2]
        assert caplog.text.count("results are not cached") == 1
        for use in (
            double.rate_limit("9/s", store=store),
            lambda _: RedisLock(url=server.url, name="report").__aenter__(),
        ):
            with pytest.raises(Exception, match=r"maxmemory|NOREPLICAS") as caught:
                await use(1)
            assert is_outage(caught.value)
            assert is_store_outage(caught.value)


async def test_an_outage_of_a_flows_store_is_not_charged_to_the_entry(
    start_redis: Start, redis_url: str, client: Any
) -> None:
    server = start_redis("--maxmemory", "1")
    await client.xadd("limited", {"data": "1"})
    async with (
        RedisStore(server.url) as store,
        RedisStreamConsumer(
            url=redis_url,
            stream="limited",
            group="g",
            flow=double.rate_limit("9/s", store=store),
            dlq="limited.dead",
            max_attempts=1,
        ) as consumer,
    ):
        await until(lambda: server.command("INFO").get("errorstat_OOM", {}).get("count", 0) > 1)
        server.command("CONFIG SET", "maxmemory", 0)
        await until(lambda: consumer.counts["done"])
    assert not await client.exists("limited.dead")


async def test_the_owner_of_a_lock_learns_that_redis_has_lost_it(
    start_redis: Start, caplog: pytest.LogCaptureFixture
) -> None:
    server = start_redis()

    async def hold() -> None:
        async with RedisLock(url=server.url, name="long", ttl=3.0):
            server.command("FLUSHALL")
            await asyncio.Event().wait()

    with pytest.raises(LockLost, match="while it was held"):
        await hold()
    async with RedisLock(url=server.url, name="short", ttl=600.0):
        server.command("FLUSHALL")
    assert "{short}:lock expired while it was held, or Redis lost it" in caplog.text


async def test_a_request_that_is_sent_again_does_not_wait_for_itself(client: Any) -> None:
    for _ in range(2):
        assert await client.eval(LOCK, 2, "{again}:lock", "{again}:fence", "me", 60_000)
        assert not await client.eval(BEGIN_KEY, 1, "again", "print", 60_000, 0, 60_000, "me", 1)
    assert not await client.eval(LOCK, 2, "{again}:lock", "{again}:fence", "you", 60_000)
    assert await client.eval(BEGIN_KEY, 1, "again", "print", 60_000, 0, 60_000, "me", 2)


@VERSIONS
async def test_a_denied_command_is_named_with_its_key(
    start_redis: Start, version: str | None
) -> None:
    server = start_redis(version=version)
    server.command("ACL", "SETUSER", "shop", "on", ">word", "~orders*", "+@all")
    client = connect(server.url.replace("//", "//shop:word@"), "test")
    with pytest.raises(Exception, match="XGROUP CREATE on other") as caught:
        await client.xgroup_create("other", "g", mkstream=True)
    await disconnect(client)
    assert not is_outage(caught.value)
    assert str(rejection(caught.value)).startswith("Redis denied permission for XGROUP CREATE")
