"""Flows on a Redis stream, with a real server."""

from __future__ import annotations

import asyncio
import json
from collections import Counter
from pathlib import Path
from typing import Any

import pytest
from redis.asyncio import Redis
from redis.crc import key_slot

from holon_actors import ConfigError, flow
from holon_actors.integrations.redis import RedisStreamConsumer
from holon_actors.integrations.redis.source import Membership, RedisSource
from holon_actors.integrations.redis.stream import Entry, GroupReader, retry_stream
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
    assert [each.id for each in await reader.pending(10**7, 1)] == [last["message_id"]]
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
    claim = RedisSource._claim

    async def counted(self: RedisSource, room: int, now: float) -> list[Entry]:
        claims[0] += 1
        return await claim(self, room, now)

    async def keep(self: GroupReader, entries: object) -> None:
        pass

    monkeypatch.setattr(RedisSource, "_claim", counted)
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
    client: Redis, redis_url: str
) -> None:
    gate, long_ms = asyncio.Event(), 10**7

    @flow
    async def slow(x: int) -> None:
        ran[x] += 1
        await gate.wait()

    async def entry() -> Any:
        (found,) = await client.xpending_range("slow", "g", "-", "+", 1)
        return found

    await add(client, "slow", 1)
    async with consumer(redis_url, "slow", flow=slow, min_idle=0.1, consumer="a") as first:
        await until(lambda: ran[1])
        ids = [(await entry())["message_id"]]
        await client.xclaim("slow", "g", "a", 0, ids, idle=long_ms, justid=True)  # hours go by
        while (await entry())["time_since_delivered"] >= long_ms:  # noqa: ASYNC110  # nobody tells
            await asyncio.sleep(0.01)
        assert await GroupReader(client, ["slow"], "g", "b").pending(long_ms) == []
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
    assert not await reader.deliver_again(entry, 2)
    await client.xack("moved", "g", entry.id)
    assert not await reader.deliver_again(entry, 2)


async def test_results_are_written_once_while_redis_refuses_the_letters_beside_them(
    client: Redis, redis_url: str
) -> None:
    await client.set("refused.dlq", "no stream")
    await add(client, "refused", b"{", 1)
    async with consumer(redis_url, "refused", output="refused.out") as found:
        await until(lambda: "XADD on refused.dlq: WRONGTYPE" in str(found.why_not_ready))
        await client.delete("refused.dlq")
        await until(lambda: found.counts == {"done": 1, "failed": 0, "dead": 1})
    assert (await client.xlen("refused.out"), await pending(client, "refused")) == (1, 0)


async def test_consumers_in_one_process_have_different_names(client: Redis, redis_url: str) -> None:
    gate = asyncio.Event()

    @flow
    async def slow(x: int) -> None:
        ran[x] += 1
        await gate.wait()

    await add(client, "twins", 1, 2)
    async with consumer(redis_url, "twins", flow=slow, concurrency=1):
        await until(lambda: ran[1])  # it has no room for more
        async with consumer(redis_url, "twins", flow=slow):
            await add(client, "twins", 3)
            await until(lambda: ran[3])
            assert len(await client.xinfo_consumers("twins", "g")) == 2
            gate.set()
        await until(lambda: ran[2])
    assert ran == {1: 1, 2: 1, 3: 1}
    assert await client.xinfo_consumers("twins", "g") == []


async def test_the_generated_name_of_a_dead_consumer_leaves_with_its_last_entry(
    client: Redis, redis_url: str
) -> None:
    await add(client, "names", 1, 2)
    await client.xgroup_create("names", "g", id="0")
    for name in (Membership(None).name, "billing-1"):
        await client.xreadgroup("g", name, {"names": ">"}, count=1)
    async with consumer(redis_url, "names", min_idle=0.05):
        await until(lambda: len(ran) == 2)
    assert [each["name"] for each in await client.xinfo_consumers("names", "g")] == [b"billing-1"]


@pytest.mark.parametrize("name", [None, "dead"])
async def test_after_two_crashes_only_the_entry_that_runs_is_charged_an_attempt(
    client: Redis, redis_url: str, name: str | None
) -> None:
    stream, seen = f"crashed.{name}", []

    @flow
    async def look(x: int) -> None:
        rows = await client.xpending_range(stream, "g", "-", "+", 10)
        seen.append([row["times_delivered"] for row in rows])

    await add(client, stream, 1, 2, 3)
    await client.xgroup_create(stream, "g", id="0")
    await client.xreadgroup("g", "dead", {stream: ">"})
    await client.xreadgroup("g", "dead", {stream: "0"})
    await add(client, stream, 4)
    await until_idle(client, stream, 50)
    async with consumer(redis_url, stream, flow=look, min_idle=0.05, consumer=name) as found:
        await until(lambda: found.counts["done"] == 4)
    assert seen == [[3, 2, 2], [3, 2], [3], [1]]


async def until_idle(client: Redis, stream: str, idle_ms: int) -> None:
    while not await client.xpending_range(stream, "g", "-", "+", 1, idle=idle_ms):  # noqa: ASYNC110
        await asyncio.sleep(0.01)


async def test_a_flow_that_must_not_run_twice_gets_no_entry_before_it_can_start(
    client: Redis, redis_url: str
) -> None:
    seen = []

    @flow(idempotent=False)
    async def charge(x: int) -> None:
        rows = await client.xpending_range("ahead", "g", "-", "+", 10)
        seen.append(rows[-1]["message_id"])

    await add(client, "ahead", 1, 2, 3)
    async with consumer(redis_url, "ahead", flow=charge, concurrency=1) as found:
        await until(lambda: found.counts["done"] == 3)
    assert seen == [each for each, _ in await client.xrange("ahead")]


async def test_an_entry_whose_delivery_never_arrived_is_not_charged_for_it(
    client: Redis, redis_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    read_new, dropped = GroupReader.read_new, list[Entry]()

    async def lose_the_first(self: GroupReader, count: int, wait_ms: int) -> list[Entry]:
        found = await read_new(self, count, wait_ms)
        if dropped:
            return found
        dropped.extend(found)
        raise ConnectionError("the response was lost")

    monkeypatch.setattr(GroupReader, "read_new", lose_the_first)
    await add(client, "unseen", 1, 2)
    once = flow(lambda x: x, name="once", idempotent=False)
    async with consumer(redis_url, "unseen", flow=once, min_idle=3600.0) as found:
        await until(lambda: sum(found.counts.values()) == 2)
    assert (len(dropped), found.counts["done"]) == (2, 2)


async def test_a_rolling_restart_runs_each_entry_once_and_cancels_none(
    client: Redis, redis_url: str
) -> None:
    gates: dict[int, asyncio.Event] = {number: asyncio.Event() for number in range(6)}
    finished = list[int]()

    def member(number: int) -> RedisStreamConsumer:
        @flow(idempotent=False)
        async def slow(x: int) -> None:
            ran[x] += 1
            await gates[number].wait()
            finished.append(x)

        return consumer(redis_url, "rolling", flow=slow, concurrency=2)

    await add(client, "rolling", *range(20))
    members = [member(number) for number in gates]
    for number, new in enumerate(members):
        if number >= 3:
            draining = asyncio.create_task(members[number - 3].drain())
            await until(lambda old=members[number - 3]: old.why_not_ready == "draining")
            gates[number - 3].set()
            assert await draining == 0
            await members[number - 3].stop()
        await new.start()
        await until(lambda number=number: len(ran) >= 2 * (number + 1))
    for gate in gates.values():
        gate.set()
    await until(lambda: len(finished) == 20)
    for each in members[3:]:
        await each.stop()
    assert ran == dict.fromkeys(range(20), 1)
    assert await letters(client, "rolling") == []


async def test_the_letter_of_an_entry_without_data_says_so(client: Redis, redis_url: str) -> None:
    await client.xadd("bare", {"x": "1"})
    async with consumer(redis_url, "bare") as found:
        await until(lambda: found.counts["dead"])
    (letter,) = await letters(client, "bare")
    assert letter[b"error"].startswith(b"the field 'data' is missing")


async def test_a_flow_without_parameters_needs_no_data(client: Redis, redis_url: str) -> None:
    await client.xadd("ticks", {"at": "noon"})
    async with consumer(redis_url, "ticks", flow=flow(lambda: None, name="tick")) as found:
        await until(lambda: found.counts["done"])
    assert await letters(client, "ticks") == []


async def test_entries_without_data_keep_the_defaults_in_batches_too(
    client: Redis, redis_url: str
) -> None:
    for _ in range(100):
        await client.xadd("purges", {"at": "noon"})
    purge = flow(lambda days=30: days, name="purge")
    async with consumer(redis_url, "purges", flow=purge, output="purges.out") as found:
        await until(lambda: found.counts["done"] == 100)
    assert {fields[b"data"] for _, fields in await client.xrange("purges.out")} == {b"30"}


async def test_results_and_letters_keep_to_their_length_limits(
    client: Redis, redis_url: str, caplog: pytest.LogCaptureFixture
) -> None:
    await add(client, "short", *range(8), *[b"{"] * 4)
    limits = {"output": "short.out", "output_maxlen": 3, "dlq_maxlen": 2, "concurrency": 1}
    async with consumer(redis_url, "short", **limits) as found:
        await until(lambda: sum(found.counts.values()) == 12)
    assert [fields[b"data"] for _, fields in await client.xrange("short.out")] == [b"5", b"6", b"7"]
    assert await client.xlen("short.dlq") == 2
    assert "short.dlq is at its limit of 2" in caplog.text


@pytest.mark.parametrize(
    "options", [{"output_maxlen": 5}, {"dlq": None, "dlq_maxlen": 5}, {"dlq_maxlen": 0}]
)
def test_a_length_limit_that_cannot_be_used_is_rejected(options: dict[str, Any]) -> None:
    with pytest.raises(ConfigError, match="_maxlen"):
        consumer("redis://127.0.0.1:1", "in", **options)


@pytest.mark.parametrize("name", ["output", "dlq"])
def test_an_empty_name_of_a_stream_to_write_is_rejected(name: str) -> None:
    with pytest.raises(ConfigError, match=f"{name}=''.*must be a name"):
        consumer("redis://127.0.0.1:1", "in", **{name: ""})


async def test_a_short_socket_timeout_does_not_end_the_wait_for_entries(
    client: Redis, redis_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    read_new, waits = GroupReader.read_new, list[int]()

    async def noted(self: GroupReader, count: int, wait_ms: int) -> list[Entry]:
        waits.append(wait_ms)
        return await read_new(self, count, wait_ms)

    monkeypatch.setattr(GroupReader, "read_new", noted)
    async with consumer(f"{redis_url}?socket_timeout=0.8", "hurried"):
        await until(lambda: waits)
    assert waits[0] == 400


@pytest.mark.parametrize("stream", ["in", "{shop}in", "in{}", "in{", "a}b", "{}{shop}", "}{"])
def test_the_retry_stream_is_in_the_slot_of_its_stream_in_a_cluster(stream: str) -> None:
    retries = retry_stream(stream, "g", "rediss+cluster://127.0.0.1:1")
    assert key_slot(retries.encode()) == key_slot(stream.encode())


def test_the_retry_stream_keeps_its_name_wherever_that_works() -> None:
    assert retry_stream("in", "g", "redis+cluster://127.0.0.1:1") == "{in}.g.retry"
    assert retry_stream("in{}", "g", "redis://127.0.0.1:1") == "in{}.g.retry"
