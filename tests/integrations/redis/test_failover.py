"""Stores, locks and subscriptions follow the primary, with real servers."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, closing, suppress
from typing import Any

import pytest

from holon_actors import Actor, ActorSystem, ConfigError
from holon_actors.integrations.redis import RedisLock, RedisPubSub, RedisStore, clients
from holon_actors.integrations.redis import sentinel as following
from holon_actors.integrations.redis.connection import (
    connect,
    disconnect,
    error_kinds,
    is_outage,
    rejection,
)
from holon_actors.serving import Record
from tests.support.ports import free_ports
from tests.support.services.redis import RedisServer
from tests.support.services.redis_groups import RedisCluster, RedisWithSentinel
from tests.support.waiting import until

pytestmark = [
    pytest.mark.timeout(300),  # after a stall of the machine, Sentinel waits for 30 seconds
    pytest.mark.full,
]

Start = Callable[..., RedisServer]


class Listener(Actor):
    def __init__(self, heard: list[Any]) -> None:
        self._heard = heard

    def receive(self, message: Any, sender: object) -> None:
        self._heard.append(message.value)


@asynccontextmanager
async def listening(url: str) -> AsyncIterator[list[Any]]:
    heard: list[Any] = []
    async with ActorSystem("radio") as system, RedisPubSub(url=url) as channels:
        await channels.subscribe("news", system.spawn(Listener, heard))
        yield heard


async def publish_until_heard(channels: RedisPubSub, heard: list[Any], value: str) -> None:
    while value not in heard:
        with suppress(*error_kinds()):
            await channels.publish("news", value)
        await asyncio.sleep(0.05)


async def test_a_planned_failover_loses_no_write_and_ends_a_blocking_read(
    sentinel: RedisWithSentinel, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(following, "PAUSE_MAX_S", 120.0)
    client = connect(f"{sentinel.url}&socket_timeout=200", "test")
    written: set[str] = set()

    async def write() -> None:
        while "failover" not in caplog.text:
            await client.sadd("written", name := str(len(written)))
            written.add(name)
            await asyncio.sleep(0.01)

    async with RedisLock(url=sentinel.url, name="report", ttl=120.0), asyncio.TaskGroup() as tasks:
        reading = tasks.create_task(client.xread({"in": "0"}, block=0))
        writing = tasks.create_task(write())
        await until(lambda: written)
        await asyncio.to_thread(sentinel.wait_for_replica)
        await asyncio.to_thread(sentinel.fail_over)
        await writing
        sentinel.primary.freeze()  # so that it does not end the read itself
        sentinel.replica.command("XADD", "in", "*", "data", 1)
        assert await reading
    await disconnect(client)
    assert set(sentinel.replica.command("SMEMBERS", "written")) == written
    assert not sentinel.replica.command("EXISTS", "{report}:lock")
    assert f"the primary 'shop' is now {sentinel.replica.address}" in caplog.text


async def test_all_leave_a_frozen_primary_although_one_sentinel_is_down(
    sentinel: RedisWithSentinel, caplog: pytest.LogCaptureFixture
) -> None:
    url = sentinel.url.replace("@", f"@127.0.0.1:{free_ports(1)[0]},") + "&socket_timeout=200"
    async with listening(url) as heard, RedisPubSub(url=url) as channels, RedisStore(url) as store:
        await publish_until_heard(channels, heard, "before")
        await store.begin("k", "print", 60.0, again=False)
        sentinel.primary.freeze()
        await store.finish("k", b"answer", 60.0)
        await publish_until_heard(channels, heard, "after")
        assert await store.begin("k", "print", 1, again=True) == Record("print", "done", b"answer")
    assert "channel news: subscribed again" in caplog.text


async def test_a_wrong_password_for_sentinel_is_no_outage(sentinel: RedisWithSentinel) -> None:
    client = connect(f"{sentinel.url}-wrong", "test")
    with pytest.raises(error_kinds()) as caught:
        await client.ping()
    await disconnect(client)
    assert "sentinel_password" in str(rejection(caught.value))


class Endpoint:
    """The one address of a hosted Redis. New connections go to `server`."""

    def __init__(self, server: RedisServer) -> None:
        self.server = server

    async def __aenter__(self) -> str:
        self._copies: list[asyncio.Task[None]] = []
        self._listener = await asyncio.start_server(self._forward, "127.0.0.1", 0)
        return f"redis://127.0.0.1:{self._listener.sockets[0].getsockname()[1]}"

    async def __aexit__(self, *_: object) -> None:
        self._listener.close()
        for task in self._copies:
            task.cancel()
        await asyncio.gather(*self._copies, return_exceptions=True)

    async def _forward(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        far_reader, far_writer = await asyncio.open_connection("127.0.0.1", self.server.port)
        for ends in ((reader, far_writer), (far_reader, writer)):
            self._copies.append(asyncio.create_task(self._copy(*ends)))

    async def _copy(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError):
            while data := await reader.read(65536):
                writer.write(data)


@pytest.mark.parametrize("version", [None, "6.2"])
async def test_writers_and_publishers_leave_a_server_that_has_become_a_replica(
    start_redis: Start, version: str | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(clients, "ROLE_CHECK_S", 0.0)
    old, new = start_redis(version=version), start_redis(version=version)
    endpoint = Endpoint(old)
    async with (
        endpoint as url,
        RedisStore(url) as store,
        RedisPubSub(url=url) as channels,
        listening(new.url) as heard,
    ):
        assert await store.take_turn("limit", 0.001, 60.0) == 0
        assert await channels.publish("news", "before") == 0
        endpoint.server = new
        old.command("REPLICAOF", "127.0.0.1", new.port)
        assert await store.take_turn("limit", 0.001, 60.0) == 0
        assert await channels.publish("news", "after") == 1
        await until(lambda: heard == ["after"])


async def test_a_subscription_notices_a_server_that_hangs(
    start_redis: Start, caplog: pytest.LogCaptureFixture
) -> None:
    old, new = start_redis(), start_redis()
    endpoint = Endpoint(old)
    async with (
        endpoint as url,
        listening(f"{url}?socket_timeout=1") as heard,
        RedisPubSub(url=new.url) as channels,
    ):
        endpoint.server = new
        old.freeze()
        await publish_until_heard(channels, heard, "after")
    assert "no response in 1 s" in caplog.text


async def test_a_cluster_is_used_through_planned_and_forced_failovers(
    cluster: RedisCluster,
) -> None:
    key, done = "holon:call:{news}", Record("print", "done", b"answer")
    async with (
        listening(cluster.url) as heard,
        RedisPubSub(url=cluster.url) as channels,
        RedisStore(cluster.url) as store,
    ):
        await store.begin("{news}", "print", 600.0, again=False)
        await asyncio.to_thread(cluster.fail_over, key)
        await store.finish("{news}", b"answer", 600.0)
        await publish_until_heard(channels, heard, "planned")
        await asyncio.to_thread(cluster.wait_for_replica, key)
        await asyncio.to_thread(cluster.fail_over, key)
        dead = cluster.primary_of(key)
        await asyncio.to_thread(cluster.wait_for_replica, key)
        dead.kill()
        assert await begin_after_outage(store) == done
        await publish_until_heard(channels, heard, "forced")
    async with RedisStore(cluster.url.replace("//", f"//{dead.address},")) as started_later:
        assert await begin_after_outage(started_later) == done


async def begin_after_outage(store: RedisStore) -> Record | None:
    while True:
        try:
            return await store.begin("{news}", "print", 1.0, again=False)
        except Exception as error:
            if not is_outage(error):
                raise
        await asyncio.sleep(0.05)


async def test_a_cluster_that_is_away_differs_from_a_wrong_login_and_a_wrong_server(
    start_redis: Start,
) -> None:
    server = start_redis("--requirepass", "right")
    found = []
    for place in (
        f"127.0.0.1:{free_ports(1)[0]}",
        *(f":{word}@{server.address}" for word in ("wrong", "right")),
    ):
        async with RedisStore(f"redis+cluster://{place}") as store:
            with pytest.raises((ConfigError, *error_kinds())) as caught:
                await store.take_turn("limit", 1.0, 1.0)
        found.append(caught.value)
    assert [is_outage(each) for each in found] == [True, False, False]
    assert "rejected the login" in str(rejection(found[1]))
    assert "not in a cluster" in str(found[2])


@pytest.mark.parametrize(
    ("url", "reason"),
    [
        ("redis://127.0.0.1:1/shop", "database is a number"),
        ("redis://127.0.0.1:1/1?db=2", "db=2"),
        ("redis://127.0.0.1:1,127.0.0.1:2", "several addresses"),
        ("redis://127.0.0.1:1?socket_timeout=1&socket_timeout=2", "several values"),
        ("redis://127.0.0.1:1?retry=3", "retry cannot"),
        ("redis://:secret#@127.0.0.1:1", "%23"),
        ("redis://:secret/@127.0.0.1:1", "%2F"),
        ("redis://:secret?@127.0.0.1:1", "%3F"),
        ("redis://127.0.0.1:1?password=a@secret&nonsense=1", "nonsense"),
        ("rediss://127.0.0.1:1?ssl_ca_certs=missing.pem", "no file missing.pem"),
        ("redis+cluster://127.0.0.1:1/2", "database 0 only"),
        ("redis+cluster://127.0.0.1:1?ssl_cert_reqs=none", "needs TLS"),
        ("redis+cluster://127.0.0.1:1?require_full_coverage=maybe", "true or false"),
        ("redis+cluster://127.0.0.1:1?sentinel_password=secret", "sentinel_password"),
    ],
)
def test_a_setting_that_cannot_be_used_is_rejected(url: str, reason: str) -> None:
    with pytest.raises(ConfigError, match=reason) as caught:
        RedisStore(url)
    assert "secret" not in str(caught.value)
