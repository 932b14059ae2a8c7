"""A record stays the same in its replays and in its job, whatever its size."""

import json

import pytest
from aiokafka import AIOKafkaProducer

from holon_actors import ConfigError, current_call, flow, flows
from holon_actors.integrations.kafka import KafkaDeadLetters, KafkaRunner
from tests.integrations.kafka.test_dead_letters import now_ms
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(300)  # the first test waits for the broker

CLIENT = {"max_request_size": 3_000_000}


async def place_with(topics, *values, timestamp_ms=None):
    config = {"max.message.bytes": "3000000"}
    topic = await topics.new(1, config)
    async with AIOKafkaProducer(bootstrap_servers=topics.bootstrap, **CLIENT) as producer:
        for value in values:
            data = json.dumps(value).encode()
            await producer.send_and_wait(topic, data, key=b"tea", timestamp_ms=timestamp_ms)
    names = {"topic": topic, "group": topic, "dlq": await topics.new(1, config)}
    return {"bootstrap": topics.bootstrap, "client": CLIENT, **names}


async def test_each_replay_has_the_key_and_the_time_of_the_record(topics):
    an_hour_ago = now_ms() // 1000 - 3600
    place = await place_with(topics, 1, timestamp_ms=an_hour_ago * 1000)
    calls = []

    def update(price: int) -> None:
        calls.append((current_call().key, current_call().timestamp.timestamp()))
        raise ConnectionError

    runner = KafkaRunner(flow=update, max_attempts=1, **place)
    async with runner, KafkaDeadLetters(**place) as letters:
        for count in (1, 2):
            await until(lambda count=count: runner.counts["dead"] == count)
            await letters.replay((await letters.read())[-1:])
        await until(lambda: len(calls) == 3)
    assert calls == [(b"tea", an_hour_ago)] * 3


async def test_the_job_of_a_record_and_its_children_have_its_key_and_time(topics):
    an_hour_ago = now_ms() // 1000 - 3600
    place = await place_with(topics, 1, timestamp_ms=an_hour_ago * 1000)
    calls = []

    @flow
    async def book(amount: int) -> None:
        calls.append((current_call().key, current_call().timestamp.timestamp()))

    @flow(durable=True)
    async def pay(amount: int) -> None:
        await book(amount)
        await flows.child(book)(amount)

    async with KafkaRunner(flow=pay, store=":memory:", **place):
        await until(lambda: len(calls) == 2)
    assert calls == [(b"tea", an_hour_ago)] * 2


@pytest.mark.parametrize("has_small_retry_topic", [False, True])
async def test_a_large_dead_letter_blocks_no_other(topics, has_small_retry_topic):
    place = await place_with(topics, "x" * 1_500_000, "small")
    if has_small_retry_topic:
        await topics.make(f"{place['topic']}.{place['group']}.retry", partitions=1)

    def index(text: str) -> None:
        raise ConnectionError

    async with KafkaRunner(flow=index, max_attempts=1, **place) as runner:
        await until(lambda: runner.counts["dead"] == 2)
    async with KafkaDeadLetters(**place) as letters:
        if has_small_retry_topic:
            with pytest.raises(ConfigError, match=r"0:0 \(it exceeds max.message.bytes"):
                await letters.replay(await letters.read())
        else:
            await letters.replay(await letters.read())
        large, small = await letters.read()
    assert (large.replayed, small.replayed) == (not has_small_retry_topic, True)
