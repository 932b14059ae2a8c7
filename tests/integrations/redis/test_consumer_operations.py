"""A stream consumer through routine operations on real servers: failover, a full Redis, trimming
and access control.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable
from typing import Any

import pytest

from holon_actors import ConfigError, flow
from holon_actors.integrations.redis import RedisDeadLetters, RedisStreamConsumer
from holon_actors.integrations.redis.connection import connect, disconnect
from holon_actors.integrations.redis.stream import Entry, GroupReader
from tests.support.services.redis import RedisServer
from tests.support.services.redis_groups import RedisCluster, RedisWithSentinel
from tests.support.waiting import until

pytestmark = [
    pytest.mark.timeout(300),  # after a stall of the machine, Sentinel waits 30 seconds
    pytest.mark.full,
]

Start = Callable[..., RedisServer]
VERSIONS = pytest.mark.parametrize("version", [None, "6.2"])
COMMANDS = "+xgroup +xinfo +xreadgroup +xpending +xclaim +xack +xrange +xadd +xlen +eval +exists"


class Shop:
    """A flow that must not run twice, and waits until `gate` is set."""

    def __init__(self, *, is_open: bool = False) -> None:
        self.ran: Counter[int] = Counter()
        self.gate = asyncio.Event()
        if is_open:
            self.gate.set()

    def consumer(self, url: str, **options: Any) -> RedisStreamConsumer:
        @flow(idempotent=False)
        async def charge(x: int) -> int:
            self.ran[x] += 1
            await self.gate.wait()
            return x

        places = {"stream": "in", "group": "g", "output": "out", "dlq": "dead", "flow": charge}
        return RedisStreamConsumer(url=url, **{"timeout": 250.0, **places, **options})


def add(server: RedisServer, numbers: range, stream: str = "in") -> None:
    for number in numbers:
        server.command("XADD", stream, "*", "data", number)


def results(server: RedisServer) -> list[int]:
    return sorted(int(fields["data"]) for _, fields in server.command("XRANGE", "out", "-", "+"))


async def wait_for_reason(consumer: RedisStreamConsumer, text: str) -> None:
    await until(lambda: text in str(consumer.why_not_ready))


# --- failover ---


@pytest.mark.parametrize("is_planned", [True, False])
async def test_a_failover_of_sentinel_runs_no_entry_twice(
    sentinel: RedisWithSentinel, is_planned: bool
) -> None:
    shop = Shop()
    add(sentinel.primary, range(30))
    async with shop.consumer(sentinel.url) as consumer:
        await until(lambda: len(shop.ran) == 10)
        await asyncio.to_thread(sentinel.wait_for_replica)
        if is_planned:
            await asyncio.to_thread(sentinel.fail_over)
            await until(lambda: sentinel.current_primary() is sentinel.replica, within_s=90.0)
            add(sentinel.replica, range(30, 31))
        else:
            sentinel.kill_primary()
        shop.gate.set()
        await until(lambda: consumer.counts["done"] == 30 + is_planned, within_s=120.0)
        await until(lambda: len(set(results(sentinel.replica))) == 30 + is_planned)
        await until(lambda: consumer.ready)
    assert shop.ran == dict.fromkeys(range(30 + is_planned), 1)
    assert consumer.counts["dead"] == 0


async def test_a_planned_and_a_forced_failover_of_a_cluster_run_no_entry_twice(
    cluster: RedisCluster,
) -> None:
    shop, stream = Shop(), "in{}"  # braces that are no hash tag
    add(cluster.primary_of(stream), range(30), stream)
    async with shop.consumer(cluster.url, stream=stream) as consumer:
        await until(lambda: len(shop.ran) == 10)
        await asyncio.to_thread(cluster.fail_over, stream)
        shop.gate.set()
        await until(lambda: consumer.counts["done"] == 30, within_s=90.0)
        shop.gate.clear()
        add(cluster.primary_of(stream), range(30, 60), stream)
        await until(lambda: len(shop.ran) == 40)
        for key in (stream, "out"):
            await asyncio.to_thread(cluster.wait_for_replica, key)
        cluster.primary_of(stream).kill()
        shop.gate.set()
        await until(lambda: consumer.counts["done"] == 60, within_s=120.0)
    assert shop.ran == dict.fromkeys(range(60), 1)
    assert set(results(cluster.primary_of("out"))) == set(range(60))
    assert consumer.counts["dead"] == 0


async def test_outcomes_that_redis_has_lost_are_written_again_without_a_second_run(
    start_redis: Start, caplog: pytest.LogCaptureFixture
) -> None:
    server, shop = start_redis(), Shop(is_open=True)
    add(server, range(5))
    server.command("XGROUP", "CREATE", "in", "g", "0")
    server.command("XGROUP", "CREATE", "{in}.g.retry", "g", "0", "MKSTREAM")
    server.command("SAVE")  # what a replica that lags would have
    async with shop.consumer(server.url) as consumer:
        await until(lambda: consumer.counts["done"] == 5)
        server.kill()
        server.start()
        await until(lambda: len(results(server)) == 5)
    assert shop.ran == dict.fromkeys(range(5), 1)
    assert consumer.lost == 1
    assert "Redis lost recent writes" in caplog.text


async def test_after_an_outage_the_other_members_get_time_to_renew_their_entries(
    start_redis: Start,
) -> None:
    server, shop = start_redis(), Shop(is_open=True)
    add(server, range(2))
    server.command("XGROUP", "CREATE", "in", "g", "0")
    server.command("XREADGROUP", "GROUP", "g", "other", "COUNT", 1, "STREAMS", "in", ">")
    ((held, _), _) = server.command("XRANGE", "in", "-", "+")
    server.command("XCLAIM", "in", "g", "other", 0, held, "IDLE", 10**7, "JUSTID")
    server.command("SAVE")
    server.kill()
    async with shop.consumer(server.url, min_idle=3600.0) as consumer:
        server.start()
        await until(lambda: consumer.counts["done"])
    assert (shop.ran, consumer.counts["dead"]) == ({1: 1}, 0)


# --- a Redis that rejects writes ---


@pytest.mark.parametrize(
    ("setting", "reason", "version"),
    [
        ("maxmemory", "Redis is full and rejected XADD on out", None),
        ("maxmemory", "Redis is full and rejected XADD on out", "6.2"),
        ("min-replicas-to-write", "NOREPLICAS", None),
    ],
)
async def test_finished_results_wait_while_redis_rejects_them(
    start_redis: Start, setting: str, reason: str, version: str | None
) -> None:
    server, shop = start_redis(version=version), Shop()
    add(server, range(30))
    async with shop.consumer(server.url) as consumer:
        await until(lambda: shop.ran)
        server.command("CONFIG", "SET", setting, 1)
        shop.gate.set()
        await wait_for_reason(consumer, reason)
        server.command("CONFIG", "SET", setting, 0)
        await until(lambda: consumer.counts["done"] == 30 and consumer.ready)
    assert results(server) == sorted(shop.ran.elements()) == list(range(30))


async def test_a_shutdown_while_redis_is_full_counts_no_attempt(start_redis: Start) -> None:
    server = start_redis()

    @flow
    async def fill(x: int) -> None:
        server.command("CONFIG", "SET", "maxmemory", 1)

    add(server, range(1))
    async with Shop().consumer(server.url, flow=fill) as consumer:
        await wait_for_reason(consumer, "Redis is full")
        assert await consumer.drain(0.0) == 1
    client = connect(server.url, "test")
    (entry,) = await client.xpending_range("in", "g", "-", "+", 1)
    await disconnect(client)
    assert entry["times_delivered"] == 0


@pytest.mark.parametrize(
    ("begin", "end", "reason"),
    [
        ("CONFIG SET maxmemory 1", "CONFIG SET maxmemory 0", "Redis is full"),
        ("REPLICAOF 127.0.0.1 1", "REPLICAOF NO ONE", "replica"),
    ],
)
@VERSIONS
async def test_a_redis_that_is_full_or_a_replica_at_the_start_is_waited_for(
    start_redis: Start, begin: str, end: str, reason: str, version: str | None
) -> None:
    server, shop = start_redis(version=version), Shop(is_open=True)
    add(server, range(3))
    server.command(*begin.split())
    async with shop.consumer(server.url) as consumer:
        assert reason in str(consumer.why_not_ready)
        server.command(*end.split())
        await until(lambda: consumer.counts["done"] == 3 and consumer.ready)


# --- entries that are lost ---


@VERSIONS
async def test_trimmed_entries_of_a_dead_consumer_are_counted_and_charge_no_other_entry(
    start_redis: Start, version: str | None
) -> None:
    server = start_redis(version=version)
    add(server, range(4))
    server.command("XGROUP", "CREATE", "in", "g", "0")
    server.command("XREADGROUP", "GROUP", "g", "dead", "STREAMS", "in", ">")
    server.command("XTRIM", "in", "MAXLEN", 1)
    fails = flow(lambda x: x // 0, name="fails")
    async with Shop().consumer(server.url, flow=fails, min_idle=0.05, max_attempts=1) as consumer:
        await until(lambda: consumer.counts["dead"])
    ((_, letter),) = server.command("XRANGE", "dead", "-", "+")
    assert (letter["data"], letter["deliveries"], consumer.lost) == ("3", "2", 3)


@pytest.mark.parametrize(("version", "count"), [(None, 7), ("6.2", 1)])
async def test_entries_that_are_trimmed_before_they_are_read_are_counted_once(
    start_redis: Start, caplog: pytest.LogCaptureFixture, version: str | None, count: int
) -> None:
    server, shop = start_redis(version=version), Shop()
    add(server, range(8))
    async with shop.consumer(server.url, concurrency=1) as consumer:
        await until(lambda: shop.ran)
        add(server, range(8, 10))
        server.command("XTRIM", "in", "MAXLEN", 2)
        await until(lambda: consumer.lost)
        shop.gate.set()
        await until(lambda: consumer.counts["done"] == 3)
    async with shop.consumer(server.url) as later:
        add(server, range(10, 11))
        await until(lambda: later.counts["done"])
    assert (consumer.lost, later.lost) == (count, 0)
    assert "trimmed or deleted before they were read" in caplog.text


async def test_the_only_member_counts_a_trim_that_comes_between_a_check_and_a_read(
    start_redis: Start, monkeypatch: pytest.MonkeyPatch
) -> None:
    server, read_new = start_redis(), GroupReader.read_new

    async def trim_first(self: GroupReader, count: int, wait_ms: int) -> list[Entry]:
        server.command("XTRIM", "in", "MAXLEN", 3)
        return await read_new(self, count, wait_ms)

    monkeypatch.setattr(GroupReader, "read_new", trim_first)
    add(server, range(10))
    async with Shop(is_open=True).consumer(server.url) as consumer:
        await until(lambda: consumer.lost and consumer.counts["done"] == 3)
    assert consumer.lost == 7


async def test_entries_that_are_deleted_before_they_are_read_are_counted(
    start_redis: Start,
) -> None:
    server = start_redis()
    add(server, range(5))
    server.command("XGROUP", "CREATE", "in", "g", "0")
    server.command("XREADGROUP", "GROUP", "g", "other", "COUNT", 1, "STREAMS", "in", ">")
    server.command(
        "XDEL", "in", *[each for each, _ in server.command("XRANGE", "in", "-", "+")][2:4]
    )
    async with Shop(is_open=True).consumer(server.url) as consumer:
        await until(lambda: consumer.counts["done"] == 2)
    assert consumer.lost == 2


@VERSIONS
async def test_entries_that_are_removed_before_the_group_or_after_their_run_are_not_lost(
    start_redis: Start, version: str | None
) -> None:
    server = start_redis(version=version)
    add(server, range(5))
    server.command("XTRIM", "in", "MAXLEN", 2)
    async with Shop(is_open=True).consumer(server.url) as consumer:
        for done in (2, 4, 6):
            await until(lambda done=done: consumer.counts["done"] == done)
            server.command("XDEL", "in", server.command("XRANGE", "in", "-", "+")[-1][0])
            server.command("XTRIM", "in", "MAXLEN", 0)
            add(server, range(2))
        await until(lambda: consumer.counts["done"] == 8)
    assert consumer.lost == 0


async def test_an_entry_that_is_trimmed_while_it_waits_in_a_consumer_that_stops_is_counted(
    start_redis: Start,
) -> None:
    server, begun = start_redis(), asyncio.Event()

    @flow
    async def hang(x: int) -> None:
        begun.set()
        await asyncio.Event().wait()

    add(server, range(2))
    async with Shop().consumer(server.url, flow=hang, concurrency=1) as consumer:
        await begun.wait()
        server.command("XTRIM", "in", "MAXLEN", 0)
        await consumer.drain(0.0)
    assert consumer.lost == 2


@pytest.mark.parametrize("command", ["FLUSHALL", "DEL in", "XGROUP DESTROY in g"])
@VERSIONS
async def test_a_group_that_vanishes_is_reported_and_flows_in_flight_finish(
    start_redis: Start, caplog: pytest.LogCaptureFixture, command: str, version: str | None
) -> None:
    server, shop = start_redis(version=version), Shop()
    add(server, range(2))
    async with shop.consumer(server.url) as consumer:
        await until(lambda: len(shop.ran) == 2)
        server.command(*command.split())
        add(server, range(2, 3))
        await until(lambda: shop.ran[2])
        shop.gate.set()
        await until(lambda: consumer.counts["done"] == 3)
    assert results(server) == sorted(shop.ran.elements()) == [0, 1, 2]
    assert consumer.lost
    assert "has vanished" in caplog.text


@pytest.mark.parametrize(("policy", "warns"), [("allkeys-lru", True), ("volatile-lru", False)])
async def test_a_policy_that_can_evict_the_stream_is_logged(
    start_redis: Start, caplog: pytest.LogCaptureFixture, policy: str, warns: bool
) -> None:
    server = start_redis("--maxmemory", "100mb", "--maxmemory-policy", policy)
    async with Shop().consumer(server.url):
        assert (f"maxmemory-policy {policy}" in caplog.text) == warns


# --- access control ---


def login(server: RedisServer, rules: str) -> str:
    server.command("ACL", "SETUSER", "shop", "reset", "on", ">secret", *rules.split())
    return server.url.replace("redis://", "redis://shop:secret@")


@pytest.mark.parametrize("commands", [f"{COMMANDS} +xdel", "+@stream +eval +exists"])
@VERSIONS
async def test_the_permissions_of_the_manual_are_enough(
    start_redis: Start, caplog: pytest.LogCaptureFixture, version: str | None, commands: str
) -> None:
    server = start_redis(version=version)
    url = login(server, f"~in ~{{in}}.g.retry ~out ~dead {commands}")
    add(server, range(2))
    server.command("XADD", "in", "*", "data", "{")
    async with Shop(is_open=True).consumer(url, dlq_maxlen=10) as consumer:
        await until(lambda: consumer.counts == {"done": 2, "failed": 0, "dead": 1})
        async with RedisDeadLetters(url=url, stream="in", group="g", dlq="dead") as letters:
            found = await letters.read()
            await letters.replay(found)
            await letters.drop(found)
        await until(lambda: consumer.counts["dead"] == 2)
    assert "denied" not in caplog.text


@pytest.mark.parametrize(
    ("rules", "named"),
    [
        ("~in* ~out ~dead +@all", r"on \{in\}\.g\.retry"),
        ("~*in* ~dead +@all", "XADD on out"),
        ("~* +@all -xack", "XACK on in"),
        ("~* +@all -xreadgroup", "XREADGROUP on in"),
    ],
)
async def test_a_missing_permission_is_named_at_the_start(
    start_redis: Start, rules: str, named: str
) -> None:
    with pytest.raises(ConfigError, match=f"denied permission .*{named}"):
        await Shop().consumer(login(start_redis(), rules)).start()


async def test_a_permission_that_is_revoked_is_waited_for(start_redis: Start) -> None:
    server, shop = start_redis(), Shop()
    add(server, range(2))
    async with shop.consumer(login(server, "~* +@all -eval")) as consumer:  # it does without
        await until(lambda: len(shop.ran) == 2)
        server.command("ACL", "SETUSER", "shop", "-xreadgroup", "-xadd")
        shop.gate.set()
        await wait_for_reason(consumer, "denied permission for XREADGROUP")
        server.command("ACL", "SETUSER", "shop", "+@all")
        await until(lambda: consumer.counts["done"] == 2 and consumer.ready)
    assert results(server) == sorted(shop.ran.elements()) == [0, 1]
