"""Streams that other programs write, and users with just the permissions of the manual."""

import asyncio
import re
from collections import Counter
from pathlib import Path
from uuid import uuid4

import pytest
from pydantic import BaseModel, SecretStr
from redis import Redis
from redis.crc import key_slot

from holon_actors import ConfigError, flow
from holon_actors.integrations.redis import (
    RedisDeadLetters,
    RedisLock,
    RedisStore,
    RedisStreamConsumer,
    shared_clients,
)
from holon_actors.integrations.redis import sentinel as following
from tests.support.services.redis_groups import OF_SENTINEL
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(300)
MANUAL = (Path(__file__).parents[3] / "docs/redis.md").read_text()


class Order(BaseModel):
    quantity: int
    Label: bytes = b""
    card: SecretStr | None = None


@flow(version="1")
async def double(number: int) -> int:
    return 2 * number


@pytest.fixture
def place(redis_url):
    return {"url": redis_url, "stream": uuid4().hex, "group": "shop"}


def rules_of(*rows):
    """Return the rules of an ACL for rows of the manual's table."""
    rules = []
    for row in rows:
        (cell,) = re.findall(rf"^\| {row} \| (.*) \|$", MANUAL, re.MULTILINE)
        for word in re.findall("`(.*?)`", cell):
            if cell.startswith("The keys"):
                rules.append("~" + word.replace("NAME", "report"))
            else:
                rules.append(word if word[0] == "&" else "+" + word.lower().replace(" ", "|"))
    return rules


def add_consumer_user(server, *rows):
    (command,) = re.findall("^ACL SETUSER .*", MANUAL, re.MULTILINE)
    server.command(*command.split(), *rules_of(*rows))


def shop(url, function=double):
    return RedisStreamConsumer(
        url=url,
        stream="orders",
        group="shop",
        flow=function,
        output="prices",
        dlq="orders.dead",
        min_idle=4,
    )


async def test_plain_fields_are_the_input_and_each_item_is_an_entry(place, client):
    def labels(order: Order) -> list[str]:
        return [f"{order.Label.hex()}/{number}" for number in range(order.quantity)]

    name = place["stream"]
    await client.xadd(name, {"quantity": 2, "Label": b"\xff", "added": 1, "idempotency-key": "a"})
    await client.xadd(name, {"quantity": 0})
    await client.xadd(name, {"quantity": "many", "card": "4111-1111"})
    options = {"format": "fields", "split": True, "output": f"{name}.out", "dlq": f"{name}.dead"}
    async with RedisStreamConsumer(**place, flow=labels, **options) as consumer:
        await until(lambda: consumer.counts == {"done": 2, "failed": 0, "dead": 1})
    written = [fields for _, fields in await client.xrange(f"{name}.out")]
    assert written == [{b"data": b'"ff/0"'}, {b"data": b'"ff/1"'}]
    async with RedisDeadLetters(**place, dlq=f"{name}.dead") as queue:
        (letter,) = await queue.read()
    assert "'data'" not in letter.error
    assert "4111-1111" not in repr(letter)


@pytest.mark.matrix
@pytest.mark.parametrize("options", [{}, {"decode": bytes.decode}])
@pytest.mark.parametrize("idempotent", [True, False])
async def test_invalid_entries_without_a_dlq_stay_pending_and_hold_up_no_other(
    place, client, options, idempotent
):
    def ship(number: int) -> None:
        pass

    for value in [b"\xff", b"[]", b"1"] * 20:
        await client.xadd(place["stream"], {"data": value})
    async with RedisStreamConsumer(
        **place, flow=flow(ship, idempotent=idempotent), **options
    ) as consumer:
        await until(lambda: consumer.counts["failed"] >= 120)
        await client.xadd(place["stream"], {"data": 1})
        await until(lambda: consumer.counts["done"] == 21)
        assert consumer.ready
    assert (await client.xpending(place["stream"], "shop"))["pending"] == 40


async def test_the_shape_of_responses_in_a_url_does_not_disturb_a_consumer(place, client):
    place["url"] += "?legacy_responses=false"
    await client.xadd(place["stream"], {"data": 1})
    async with RedisStreamConsumer(**place, flow=double) as consumer:
        await until(lambda: consumer.counts["done"])


async def test_calls_beyond_max_connections_wait(redis_url):
    async with RedisStore(f"{redis_url}?max_connections=3", prefix=uuid4().hex) as store:
        cached = double.memoize(store=store)
        assert await asyncio.gather(*map(cached, range(50))) == list(range(0, 100, 2))


async def test_locks_share_a_connection_until_it_is_idle(start_redis, monkeypatch):
    server = start_redis()
    before = server.command("INFO")["total_connections_received"]
    for number in range(20):
        async with RedisLock(url=server.url, name=str(number)):
            if number == 19:
                monkeypatch.setattr(shared_clients, "IDLE_S", 0.0)
    assert server.command("INFO")["total_connections_received"] - before == 2  # one is for INFO
    await until(lambda: server.command("INFO")["connected_clients"] == 1)


async def test_the_manuals_user_has_a_store_and_a_lock_in_another_database(start_redis, caplog):
    server = start_redis("--maxmemory", "100mb", "--maxmemory-policy", "allkeys-lru")
    rules = rules_of(
        "A `RedisStore`",
        "A `RedisLock`",
        "A store or a lock",
        "The eviction warning",
        "A database other than 0",
    )
    server.command("ACL", "SETUSER", "shop", "on", ">PASSWORD", *rules)
    url = f"redis://shop:PASSWORD@{server.address}/3"
    async with RedisStore(url) as store, RedisLock(url=url, name="report"):
        assert await double.memoize(store=store)(1) == 2
        assert await double.rate_limit("10/s", store=store)(2) == 4
        await store.begin("key", "input", 60, again=False)
        await store.finish("key", b"result", 60)
        assert (await store.begin("key", "input", 60, again=False)).answer == b"result"
    assert "allkeys-lru" in caplog.text
    assert "permission" not in caplog.text


@pytest.mark.full
@pytest.mark.parametrize("has_channels", [True, False])
async def test_the_manuals_sentinel_user_follows_a_failover(
    sentinel, has_channels, caplog, monkeypatch
):
    monkeypatch.setattr(following, "PAUSE_MAX_S", 120.0)
    rules = rules_of("Sentinel", "Sentinel's channels") if has_channels else rules_of("Sentinel")
    with Redis(port=sentinel.sentinel.port, password=OF_SENTINEL) as admin:
        admin.execute_command("ACL", "SETUSER", "shop", "on", ">PASSWORD", *rules)
    for server in (sentinel.primary, sentinel.replica):
        add_consumer_user(server)
    sentinel.primary.command(
        "EVAL", "for n=1,600 do redis.call('XADD',KEYS[1],'*','data',n) end", 1, "orders"
    )
    await asyncio.to_thread(sentinel.wait_for_replica)
    runs = Counter()

    async def ship(number: int) -> None:
        runs[number] += 1
        await asyncio.sleep(0.05)

    login = "sentinel_username=shop&sentinel_password=PASSWORD"
    async with shop(
        f"redis+sentinel://shop:PASSWORD@127.0.0.1:{sentinel.sentinel.port}/shop?{login}", ship
    ):
        await asyncio.to_thread(sentinel.fail_over)
        await until(lambda: len(runs) == 600 and "Redis failover" in caplog.text, within_s=120)
    assert caplog.text.count("&+switch-master") == (0 if has_channels else 1)
    if has_channels:
        assert runs.total() == 600


@pytest.mark.full
async def test_the_manuals_cluster_user_consumes_while_a_slot_moves(cluster, caplog):
    for node, _ in cluster.nodes:
        add_consumer_user(node, "Redis Cluster")
    old = cluster.primary_of("orders")
    new = next(node for node, _ in cluster.nodes[:3] if node is not old)
    with pytest.raises(ConfigError, match=r"use redis\+cluster://"):
        await shop(new.url).start()
    set_slot = "CLUSTER", "SETSLOT", key_slot(b"orders")
    gate = asyncio.Event()

    async def ship(number: int) -> None:
        await gate.wait()

    old.command("XADD", "orders", "*", "data", 1)
    async with shop(
        cluster.url.replace("://", "://shop:PASSWORD@") + "?max_connections=5", ship
    ) as consumer:
        await until(lambda: consumer._session.running)
        new.command(*set_slot, "IMPORTING", old.command("CLUSTER", "MYID"))
        old.command(*set_slot, "MIGRATING", new.command("CLUSTER", "MYID"))
        old.command(
            "MIGRATE", "127.0.0.1", new.port, "", 0, 30_000, "KEYS", "orders", "{orders}.shop.retry"
        )
        gate.set()
        await until(lambda: consumer.counts["done"] == 1)
        for node in (new, old):
            node.command(*set_slot, "NODE", new.command("CLUSTER", "MYID"))
        new.command("XADD", "orders", "*", "data", 2)
        await until(lambda: consumer.counts["done"] == 2)
    assert "denied" not in caplog.text
    assert consumer.lost == 0
