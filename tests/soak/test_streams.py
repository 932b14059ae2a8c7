"""Consumers of a real Kafka and a real Redis are killed, joined and left alone, and the servers are
killed, too. No message is lost, and exactly once means once.

`make soak` does it with 200,000 messages and ten kills.
"""

from __future__ import annotations

import asyncio
import sys
from asyncio.subprocess import Process
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
from aiokafka import AIOKafkaProducer
from redis.asyncio import Redis

from tests.integrations.kafka.conftest import Topics
from tests.integrations.kafka.member import member
from tests.support.services.kafka import KafkaBroker
from tests.support.services.redis import RedisServer
from tests.support.services.server import ServiceMissing, ServiceProcess, skip_or_fail
from tests.support.soak import SOAK

pytestmark = [pytest.mark.timeout(3600 if SOAK > 1 else 300), pytest.mark.full]

MESSAGES = 200_000 if SOAK > 1 else 3_000
KILLS = 10 if SOAK > 1 else 2
STEP = 10_000 if SOAK > 1 else 100  # messages that are done before each kill, at least
BACKLOG = 30_000 if SOAK > 1 else 3_000  # messages that wait for each consumer, at least
POISON = 1_000  # each one of so many is negative, which the flow refuses

Start = Callable[[], Awaitable[Process]]
Done = Callable[[], Awaitable[int]]
Send = Callable[[list[int]], Awaitable[None]]


async def disturb(send: Send, start: Start, done: Done, server: ServiceProcess) -> list[int]:
    """Kill the only consumer again and again, each time after new commits. Meanwhile a second one
    joins and leaves. In a long run the server is killed once, too. Returns all that was sent.

    A kill counts only if messages are left. If none are, the next consumer gets twice as many.
    """
    sent = list[int]()

    async def send_up_to(count: int) -> None:
        more = [-n if n % POISON == 1 else n for n in range(10_000 + len(sent), 10_000 + count)]
        await send(more)
        sent.extend(more)

    kills, backlog = 0, BACKLOG
    while kills < KILLS:
        before = await done()
        await send_up_to(max(MESSAGES, before + backlog))
        process = await start()
        if kills == KILLS // 2:
            second = await start()
            await reached(done, before + 1)
            second.terminate()
        await reached(done, before + STEP)
        process.kill()
        await process.wait()
        if kills == KILLS // 2:
            await second.wait()
        if await done() < len(sent):
            kills += 1
        else:
            backlog *= 2
    await start()
    if SOAK:
        server.kill()
        await asyncio.to_thread(server.start)
    await reached(done, len(sent))
    return sent


async def reached(done: Done, number: int) -> None:
    """Wait until so many messages are done."""
    while await done() < number:  # noqa: ASYNC110  # only the server knows
        await asyncio.sleep(0.02)


async def patiently(ask: Done) -> int:
    """Ask until the server answers."""
    while True:
        try:
            async with asyncio.timeout(10.0):
                return await ask()
        except Exception:  # noqa: BLE001  # the server is away
            await asyncio.sleep(0.05)


@pytest.mark.services("kafka")
@pytest.mark.parametrize("guarantee", ["at-least-once", "exactly-once"])
async def test_no_record_of_kafka_is_lost(guarantee: str, tmp_path: Path) -> None:
    try:
        broker = KafkaBroker(tmp_path)
    except ServiceMissing as error:
        skip_or_fail(error)
    try:
        await asyncio.to_thread(broker.start)
        topics = Topics(broker.address)
        source, output, letters = [await topics.new(partitions=4) for _ in range(3)]

        async def send(numbers: list[int]) -> None:
            producer = AIOKafkaProducer(bootstrap_servers=topics.bootstrap, linger_ms=20)
            async with producer:
                for number in numbers:
                    await producer.send(source, b"%d" % number)

        async with AsyncExitStack() as stack:

            async def start() -> Process:
                found = member(topics, source, output, letters, guarantee)
                return await stack.enter_async_context(found)

            async def done() -> int:
                return await patiently(lambda: topics.committed(source, f"{source}-group"))

            sent = await disturb(send, start, done, broker)
        found = Counter(int(record.value) for record in await topics.read(output))
        dead = Counter(int(record.value) for record in await topics.read(letters))
    finally:
        broker.stop()
    assert set(found) == {2 * number for number in sent if number > 0}
    assert set(dead) == {number for number in sent if number < 0}
    if guarantee == "exactly-once":
        assert {*found.values(), *dead.values()} == {1}


@pytest.mark.services("redis")
async def test_no_entry_of_redis_is_lost(tmp_path: Path) -> None:
    try:
        server = RedisServer(tmp_path, durable=True)
    except ServiceMissing as error:
        skip_or_fail(error)
    server.start()
    try:
        async with Redis.from_url(server.url) as client, AsyncExitStack() as stack:

            async def send(numbers: list[int]) -> None:
                for first in range(0, len(numbers), 1_000):
                    async with client.pipeline(transaction=False) as commands:
                        for number in numbers[first : first + 1_000]:
                            commands.xadd("in", {"data": str(number)})
                        await commands.execute()

            async def start() -> Process:
                command = sys.executable, "-m", "tests.integrations.redis.member", server.url
                process = await asyncio.create_subprocess_exec(*command)
                stack.push_async_callback(_ended, process)
                return process

            async def written() -> int:
                return int(await client.xlen("out")) + int(await client.xlen("dead"))

            sent = await disturb(send, start, lambda: patiently(written), server)
            while await _unfinished(client):  # noqa: ASYNC110  # as above
                await asyncio.sleep(0.05)
            found = {int(fields[b"data"]) async for fields in _entries(client, "out")}
            letters = [fields async for fields in _entries(client, "dead")]
    finally:
        server.stop()
    assert found == {2 * number for number in sent if number > 0}
    assert {int(fields[b"data"]) for fields in letters} == {number for number in sent if number < 0}
    assert {fields[b"error"] for fields in letters} == {b"ValueError: a negative number"}


async def _entries(client: Redis, stream: str) -> AsyncIterator[dict[bytes, bytes]]:
    """Yield the fields of all entries, page by page."""
    after = "-"
    while page := await client.xrange(stream, min=after, count=10_000):
        for _, fields in page:
            yield fields
        after = "(" + page[-1][0].decode()


async def _unfinished(client: Redis) -> bool:
    (group,) = await client.xinfo_groups("in")
    return bool(group["pending"] or group["lag"])


async def _ended(process: Process) -> None:
    if process.returncode is None:
        process.kill()
    await process.wait()
