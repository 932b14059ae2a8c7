"""Flows on a Redis stream, with a real server."""

from __future__ import annotations

import asyncio
import json
import random
from collections import Counter
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from redis.asyncio import Redis
from redis.exceptions import ResponseError

from holon_actors import flow
from holon_actors.integrations.consuming import settling
from holon_actors.integrations.consuming.message import Settled
from holon_actors.integrations.redis import RedisStreamConsumer
from holon_actors.integrations.redis.stream import Entry, GroupReader
from tests.support.services.redis import RedisServer
from tests.support.services.server import ServiceMissing, skip_or_fail
from tests.support.waiting import until

ran: Counter[Any] = Counter()


@flow
def note(x: int) -> int:
    ran[x] += 1
    if x < 0:
        raise ValueError(f"{x} is negative")
    return x


@pytest.fixture(autouse=True)
def _forget() -> None:
    ran.clear()


def consumer(url: str, stream: str, **options: Any) -> RedisStreamConsumer:
    settings = {"url": url, "stream": stream, "group": "g", "flow": note, "dlq": f"{stream}.dlq"}
    return RedisStreamConsumer(**{**settings, **options})


async def add(client: Redis, stream: str, *values: Any) -> None:
    for value in values:
        data = value if isinstance(value, bytes) else json.dumps(value)
        await client.xadd(stream, {"data": data, "shop": "west"})


async def pending(client: Redis, stream: str) -> int:
    return int((await client.xpending(stream, "g"))["pending"])


async def letters(client: Redis, stream: str) -> list[dict[bytes, bytes]]:
    return [fields for _, fields in await client.xrange(f"{stream}.dlq")]


async def test_each_entry_runs_once_and_is_acknowledged(client: Redis, redis_url: str) -> None:
    await add(client, "once", *range(50))
    async with consumer(redis_url, "once"):
        await add(client, "once", *range(50, 100))
        await until(lambda: len(ran) == 100)
    assert set(ran.values()) == {1}
    assert await pending(client, "once") == 0


async def test_a_poison_entry_ends_as_a_dead_letter_with_its_fields_and_the_reason(
    client: Redis, redis_url: str
) -> None:
    await add(client, "poison", 1, -1, b"{", "text")
    async with consumer(redis_url, "poison", max_attempts=2) as found:
        await until(lambda: found.counts["dead"] == 3)
    assert ran == {1: 1, -1: 2}
    by_data = {fields[b"data"]: fields for fields in await letters(client, "poison")}
    assert by_data.keys() == {b"-1", b"{", b'"text"'}
    assert by_data[b"-1"][b"error"] == b"ValueError: -1 is negative"
    assert by_data[b"-1"][b"deliveries"] == b"2"
    assert by_data[b"-1"][b"shop"] == b"west"
    assert b"not JSON" in by_data[b"{"][b"error"]
    assert await pending(client, "poison") == 0


async def test_entries_of_a_dead_consumer_are_taken_over(client: Redis, redis_url: str) -> None:
    await add(client, "taken", *range(5))
    await client.xgroup_create("taken", "g", id="0")
    await client.xreadgroup("g", "dead", {"taken": ">"})
    async with consumer(redis_url, "taken", min_idle=0.05):
        await until(lambda: len(ran) == 5)
    assert await pending(client, "taken") == 0


async def test_entries_of_a_dead_consumer_are_found_behind_many_that_others_work_on(
    client: Redis, redis_url: str
) -> None:
    await add(client, "behind", *range(50))
    await client.xgroup_create("behind", "g", id="0")
    await client.xreadgroup("g", "other", {"behind": ">"}, count=49)
    busy = [each["message_id"] for each in await client.xpending_range("behind", "g", "-", "+", 49)]
    await client.xreadgroup("g", "dead", {"behind": ">"})
    (last,) = await client.xpending_range("behind", "g", "-", "+", 1, "dead")
    idle = {"min_idle_time": 0, "justid": True}
    await client.xclaim("behind", "g", "dead", message_ids=[last["message_id"]], idle=10**8, **idle)
    reader = GroupReader(client, ["behind"], "g", "me")
    assert [each.id for each in await reader.claim(1, 10**7)] == [last["message_id"]]
    assert len(busy) == 49


async def test_entries_that_were_trimmed_away_are_pending_no_more(
    client: Redis, redis_url: str
) -> None:
    await add(client, "trimmed", 1, 2)
    await client.xgroup_create("trimmed", "g", id="0")
    await client.xreadgroup("g", "me", {"trimmed": ">"})
    await client.xtrim("trimmed", maxlen=1, approximate=False)
    async with consumer(redis_url, "trimmed", consumer="me"):
        await until(lambda: ran[2])
    assert await pending(client, "trimmed") == 0


async def test_a_consumer_does_not_take_over_its_own_entries(
    client: Redis, redis_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An outage has kept it from renewing them."""
    claims, gate = [0], asyncio.Event()
    claim = GroupReader.claim

    async def counted(self: GroupReader, count: int, idle_ms: int) -> list[Entry]:
        claims[0] += 1
        return await claim(self, count, idle_ms)

    async def keep(self: GroupReader, entries: object) -> None:
        pass

    monkeypatch.setattr(GroupReader, "claim", counted)
    monkeypatch.setattr(GroupReader, "keep", keep)

    @flow
    async def slow(x: int) -> None:
        ran[x] += 1
        await gate.wait()

    await add(client, "own", 1)
    async with consumer(redis_url, "own", flow=slow, min_idle=0.01) as found:
        await until(lambda: ran[1])
        before = claims[0]
        await until(lambda: claims[0] > before + 5)
        gate.set()
        await until(lambda: found.counts["done"])
    assert ran[1] == 1


async def test_an_entry_that_takes_longer_than_the_idle_time_stays_with_its_consumer(
    client: Redis, redis_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    gate, claim, long_ms = asyncio.Event(), GroupReader.claim, 10**7

    async def claim_nothing(*_: object) -> list[Entry]:
        return []  # a claim would renew the entry, too

    @flow
    async def slow(x: int) -> None:
        ran[x] += 1
        await gate.wait()

    async def entry() -> Any:
        (found,) = await client.xpending_range("slow", "g", "-", "+", 1)
        return found

    monkeypatch.setattr(GroupReader, "claim", claim_nothing)
    await add(client, "slow", 1)
    async with consumer(redis_url, "slow", flow=slow, min_idle=0.1, consumer="a") as first:
        await until(lambda: ran[1])
        ids = [(await entry())["message_id"]]
        await client.xclaim("slow", "g", "a", 0, ids, idle=long_ms, justid=True)  # hours go by
        while (await entry())["time_since_delivered"] >= long_ms:  # noqa: ASYNC110  # nobody tells
            await asyncio.sleep(0.01)
        assert await claim(GroupReader(client, ["slow"], "g", "b"), 1, long_ms) == []
        assert (await entry())["times_delivered"] == 1
        gate.set()
        await until(lambda: first.counts["done"])
    assert ran[1] == 1


async def test_a_server_that_restarts_loses_no_entry(tmp_path: Path) -> None:
    try:
        server = RedisServer(tmp_path, durable=True)
    except ServiceMissing as error:
        skip_or_fail(error)
    server.start()
    try:
        async with Redis.from_url(server.url) as client:
            await add(client, "kept", *range(200))
            async with consumer(server.url, "kept", min_idle=0.2):
                await until(lambda: len(ran) > 20)
                server.kill()
                server.start()
                await until(lambda: len(ran) == 200)
                while await pending(client, "kept"):  # noqa: ASYNC110  # the server decides
                    await asyncio.sleep(0.01)
    finally:
        server.stop()


async def test_a_drain_and_the_stop_after_it_take_back_one_attempt_and_not_two(
    client: Redis, redis_url: str
) -> None:
    @flow
    async def hang(x: int) -> None:
        ran[x] += 1
        await asyncio.Event().wait()

    await add(client, "back", 1)
    await client.xgroup_create("back", "g", id="0")
    await client.xreadgroup("g", "me", {"back": ">"})  # an attempt that has ended its process
    async with consumer(redis_url, "back", flow=hang, consumer="me") as found:
        await until(lambda: ran[1])
        assert await found.drain(0.0) == 1
    (entry,) = await client.xpending_range("back", "g", "-", "+", 1)
    assert entry["times_delivered"] == 1


async def test_an_entry_that_is_trimmed_away_between_its_attempts_still_becomes_a_letter(
    client: Redis, redis_url: str
) -> None:
    @flow
    async def trim(x: int) -> None:
        await client.xtrim("cut", maxlen=0, approximate=False)
        raise ValueError(x)

    await add(client, "cut", 1)
    async with consumer(redis_url, "cut", flow=trim, max_attempts=3) as found:
        await until(lambda: found.counts["dead"])
    (letter,) = await letters(client, "cut")
    assert (letter[b"data"], letter[b"deliveries"]) == (b"1", b"3")


async def test_an_entry_that_another_consumer_has_or_has_done_gets_no_further_attempt(
    client: Redis,
) -> None:
    await add(client, "moved", 1)
    reader = GroupReader(client, ["moved"], "g", "me")
    await reader.create_groups()
    (entry,) = await reader.read_new(1, 1)
    await client.xclaim("moved", "g", "other", 0, [entry.id])
    assert not await reader.deliver_again(entry)
    await client.xack("moved", "g", entry.id)
    assert not await reader.deliver_again(entry)


async def test_entries_of_a_dead_consumer_that_were_trimmed_away_are_logged(
    client: Redis, caplog: pytest.LogCaptureFixture
) -> None:
    await add(client, "lost", 1, 2)
    await client.xgroup_create("lost", "g", id="0")
    await client.xreadgroup("g", "dead", {"lost": ">"})
    await client.xtrim("lost", maxlen=0, approximate=False)
    assert await GroupReader(client, ["lost"], "g", "me").claim(10, 0) == []
    assert "2 entries were trimmed" in caplog.text


async def test_results_are_written_once_while_redis_refuses_the_letters_beside_them(
    client: Redis, redis_url: str, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(settling, "AWAY_S", 0.0)
    await client.set("refused.dlq", "no stream")
    await add(client, "refused", 1, b"{")
    source = consumer(redis_url, "refused", output="refused.out")._make_source()
    session: Any = SimpleNamespace(has_room=True)
    try:
        await source.open(session)
        good, bad = await source.read(session)
        outbox = settling.Outbox(source, Counter(), random.Random(0), lambda: None)
        outbox.put(Settled(bad, reason="no JSON"))
        outbox.put(Settled(good, b"1"))
        with pytest.raises(ResponseError):
            await outbox.run()
    finally:
        await source.close()
    assert (await client.xlen("refused.out"), await pending(client, "refused")) == (1, 1)
    assert "WRONGTYPE" in caplog.text
