"""Everything works in a cluster, and with a primary that Sentinel names."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Iterator
from typing import Any

import pytest

from holon_actors import Actor, ActorSystem, ConfigError, flow
from holon_actors.integrations.redis import (
    RedisLock,
    RedisPubSub,
    RedisStore,
    RedisStreamConsumer,
)
from holon_actors.integrations.redis.connection import connect, disconnect
from tests.support.ports import free_ports
from tests.support.services.redis import RedisServer
from tests.support.services.redis_groups import RedisCluster, RedisWithSentinel
from tests.support.services.server import ServiceMissing, skip_or_fail
from tests.support.waiting import until

pytestmark = pytest.mark.full

ran: Counter[Any] = Counter()


@flow(pure=True)
async def double(x: int) -> int:
    ran[x] += 1
    return 2 * x


@pytest.fixture(scope="module", params=[RedisCluster, RedisWithSentinel])
def servers(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Any]:
    try:
        made = request.param(tmp_path_factory.mktemp("servers"))
    except ServiceMissing as error:
        skip_or_fail(error)
    try:
        made.start()
        yield made
    finally:
        made.stop()


class Listener(Actor):
    def __init__(self, heard: list[Any]) -> None:
        self._heard = heard

    def receive(self, message: Any, sender: object) -> None:
        self._heard.append(message.value)


async def test_replicas_share_results_limits_locks_and_channels(servers: Any) -> None:
    ran.clear()
    store = RedisStore(servers.url)
    cached = double.memoize(ttl=60.0, store=store)
    assert [await cached(x) for x in (1, 2, 3, 1, 2, 3)] == [2, 4, 6, 2, 4, 6]
    assert ran == {1: 1, 2: 1, 3: 1}
    assert await double.rate_limit("100/s", store=store)(1) == 2
    assert await store.begin("k", "print", 10.0, again=False) is None
    await store.finish("k", b"answer", 60.0)
    await store.close()
    async with RedisLock(url=servers.url, name="report") as token:
        assert token >= 1
    heard: list[Any] = []
    async with ActorSystem("radio") as system, RedisPubSub(url=servers.url) as channels:
        await channels.subscribe("news", system.spawn(Listener, heard))
        await channels.publish("news", 1)
        await until(lambda: heard == [1])


@pytest.mark.timeout(300)  # after a stall of the machine, Sentinel does nothing for 30 seconds
async def test_a_stream_is_worked_off_also_after_a_failover(servers: Any) -> None:
    ran.clear()
    client = connect(servers.url, "test")
    async with RedisStreamConsumer(
        url=servers.url, stream="in", group="g", flow=double, output="out", dlq="dead", min_idle=10
    ) as consumer:
        for number in range(100):
            await client.xadd("in", {"data": str(number)})
        await client.xadd("in", {"data": "{"})
        await until(lambda: consumer.counts["done"] >= 100 and consumer.counts["dead"] == 1)
        if isinstance(servers, RedisWithSentinel):
            await client.xadd("mark", {"data": "0"})
            await client.wait(1, 5_000)  # until the replica has the dead letter
            servers.kill_primary()
            await wait_until_written(client)
            await until(lambda: ran[1000], within_s=60.0)
    assert await client.xlen("dead") == 1
    await disconnect(client)


async def wait_until_written(client: Any) -> None:
    """Write an entry as soon as there is a primary again."""
    while True:
        try:
            await client.xadd("in", {"data": "1000"})
        except Exception:  # noqa: BLE001  # nobody is the primary yet
            await asyncio.sleep(0.05)
        else:
            return


async def test_a_login_that_redis_refuses_is_named(tmp_path: Any) -> None:
    try:
        server = RedisServer(tmp_path, "--requirepass", "right")
    except ServiceMissing as error:
        skip_or_fail(error)
    server.start()
    try:
        for password in ("", ":wrong@"):
            url = server.url.replace("redis://", f"redis://{password}")
            with pytest.raises(ConfigError, match="the login"):
                async with RedisStreamConsumer(url=url, stream="s", group="g", flow=double):
                    pass
            async with ActorSystem("radio") as system, RedisPubSub(url=url) as channels:
                with pytest.raises(ConfigError, match="the login"):
                    await channels.subscribe("news", system.spawn(Listener, []))
        url = server.url.replace("redis://", "redis://:right@")
        async with RedisStreamConsumer(url=url, stream="s", group="g", flow=double) as consumer:
            assert consumer.ready
    finally:
        server.stop()


@pytest.mark.parametrize(
    "url",
    ["redis+sentinel://:secret@a:1?sentinel_password=secret", ":secret@a", "redis://:secret@["],
)
def test_the_error_of_a_wrong_address_has_no_password(url: str) -> None:
    with pytest.raises(ConfigError) as caught:
        RedisStore(url)
    assert "secret" not in str(caught.value)


async def test_a_cluster_that_is_down_at_the_start_is_waited_for(tmp_path: Any) -> None:
    try:
        (bus,) = free_ports(1)
        node = RedisServer(tmp_path, "--cluster-enabled", "yes", "--cluster-port", str(bus))
    except ServiceMissing as error:
        skip_or_fail(error)
    node.start()
    client = connect(node.url, "test")
    try:
        async with RedisStreamConsumer(url=node.url, stream="in", group="g", flow=double) as found:
            await client.execute_command("CLUSTER ADDSLOTSRANGE", 0, 16_383)
            await wait_until_written(client)
            await until(lambda: found.counts["done"])
    finally:
        await disconnect(client)
        node.stop()


@pytest.mark.parametrize(
    "place",
    ["redis://127.0.0.1:1", "redis+cluster://127.0.0.1:1", "redis+sentinel://127.0.0.1:1/a"],
)
def test_an_option_that_redis_py_does_not_have_is_named(place: str) -> None:
    with pytest.raises(ConfigError, match="nonsense"):
        RedisStreamConsumer(url=f"{place}?nonsense=1", stream="s", group="g", flow=abs)
