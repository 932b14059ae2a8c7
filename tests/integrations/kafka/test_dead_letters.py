"""Dead letters in a real Kafka."""

from __future__ import annotations

import asyncio
import json
import time
from collections import Counter
from typing import Any
from uuid import uuid4

import pytest
from aiokafka import AIOKafkaProducer
from click.testing import CliRunner

from holon_actors import flow
from holon_actors.cli.main import cli
from holon_actors.integrations.consuming.letters import LetterNotFound
from holon_actors.integrations.kafka import KafkaDeadLetters, KafkaRunner
from holon_actors.util.values.secret_types import MASK
from tests.integrations.dead_letters import dlq, listed
from tests.integrations.kafka.conftest import Topics
from tests.promises.secret_flows import NO_USER, SECRET, fails
from tests.support.waiting import until

pytestmark = [pytest.mark.timeout(300), pytest.mark.full]  # the first test waits for the broker


async def test_letters_are_listed_given_back_to_their_group_alone_and_dropped(
    topics: Topics,
) -> None:
    name = f"sold-{uuid4().hex[:6]}"
    await topics.make(name, f"{name}.dead", partitions=1)
    await topics.fill(name, b"0", b"1", b"2")
    ran, mended = Counter[Any](), {"b"}

    def runner(group: str) -> KafkaRunner:
        @flow
        def check(x: int) -> None:
            ran[group, x] += 1
            if group not in mended:
                raise ValueError(f"{x} in {group}")

        place = {"bootstrap": topics.bootstrap, "topic": name, "group": f"{name}-{group}"}
        # One at a time, so that the letters have the order of their records.
        return KafkaRunner(flow=check, dlq=f"{name}.dead", max_attempts=1, concurrency=1, **place)

    kafka = ["--kafka", topics.bootstrap, "--topic", name]
    place = [*kafka, "--group", f"{name}-a", "--dlq", f"{name}.dead"]
    async with runner("a") as first, runner("b") as second:
        await until(lambda: first.counts["dead"] == 3 and second.counts["done"] == 3)
        letters = await asyncio.to_thread(dlq, "list", place)
        assert [letter["value"] for letter in letters] == ["0", "1", "2"]
        assert [letter["key"] for letter in letters] == ["k0", "k1", "k2"]
        assert letters[1]["error"] == "ValueError: 1 in a"
        mended.add("a")
        await asyncio.to_thread(dlq, "replay", place, letters[1]["id"])
        await until(lambda: first.counts["done"] == 1)
        marks = [("0", False), ("1", True), ("2", False)]
        assert await asyncio.to_thread(listed, place) == marks
    assert ran == {("a", 0): 1, ("a", 1): 2, ("a", 2): 1, ("b", 0): 1, ("b", 1): 1, ("b", 2): 1}
    refused = await asyncio.to_thread(
        CliRunner().invoke, cli, ["dlq", "drop", letters[2]["id"], *place]
    )
    assert refused.exit_code == 1
    assert "oldest" in refused.output
    await asyncio.to_thread(dlq, "drop", place, "--limit", "2")
    assert await asyncio.to_thread(listed, place) == [("2", False)]


async def with_letters(topics: Topics, *times_ms: int) -> dict[str, Any]:
    """Return a new place with letters."""
    topic, dead = await topics.new(1), await topics.new(1)
    place = {"bootstrap": topics.bootstrap, "topic": topic, "group": "g", "dlq": dead}
    await add_letters(place, *times_ms)
    return place


async def add_letters(place: dict[str, Any], *times_ms: int) -> None:
    """Write letters of these times, with their numbers as values."""
    headers = [("holon-topic", place["topic"].encode()), ("holon-group", b"g")]
    async with AIOKafkaProducer(bootstrap_servers=place["bootstrap"]) as producer:
        for number, time_ms in enumerate(times_ms):
            await producer.send(place["dlq"], b"%d" % number, timestamp_ms=time_ms, headers=headers)


def now_ms() -> int:
    return int(1000 * time.time())


async def test_letters_are_given_back_though_their_retry_topic_is_missing(topics: Topics) -> None:
    async with KafkaDeadLetters(**await with_letters(topics, now_ms())) as letters:
        await letters.replay(await letters.read())
        assert [letter.replayed for letter in await letters.read()] == [True]


async def test_letters_of_a_topic_that_was_made_anew_have_not_been_given_back(
    topics: Topics,
) -> None:
    first_ms = now_ms()
    place = await with_letters(topics, first_ms)
    async with KafkaDeadLetters(**place) as letters:
        await letters.replay(await letters.read())
    await topics.delete(place["dlq"])
    await topics.make(place["dlq"], partitions=1)
    await add_letters(place, first_ms + 1)
    async with KafkaDeadLetters(**place) as letters:
        assert [letter.replayed for letter in await letters.read()] == [False]


async def test_a_letter_that_an_earlier_version_has_given_back_stays_marked(topics: Topics) -> None:
    place = await with_letters(topics, now_ms(), now_ms())
    retry, mark = f"{place['topic']}.g.retry", f"{place['dlq']}/0:1".encode()
    await topics.make(retry)
    async with AIOKafkaProducer(bootstrap_servers=topics.bootstrap) as producer:
        await producer.send(retry, b"1", headers=[("holon-letter", mark)])
    async with KafkaDeadLetters(**place) as letters:
        assert [letter.replayed for letter in await letters.read()] == [False, True]


async def test_the_oldest_letter_can_be_dropped_though_the_next_has_an_earlier_time(
    topics: Topics,
) -> None:
    first_ms = now_ms()
    async with KafkaDeadLetters(**await with_letters(topics, first_ms, first_ms - 5)) as letters:
        await letters.drop(await letters.read(1))
        assert [letter.content for letter in await letters.read()] == [b"1"]


@pytest.mark.parametrize("guarantee", ["at-least-once", "exactly-once"])
async def test_records_without_a_value_become_letters_with_or_without_a_key(
    topics: Topics, guarantee: Any
) -> None:
    @flow
    def check(x: int) -> int:
        return x

    topic, output, dead = [await topics.new(1) for _ in range(3)]
    async with AIOKafkaProducer(bootstrap_servers=topics.bootstrap) as producer:
        batch = producer.create_batch()  # `send` refuses what other clients write
        for key in (None, b"gone"):
            batch.append(key=key, value=None, timestamp=None)
        await (await producer.send_batch(batch, topic, partition=0))
    place = {"bootstrap": topics.bootstrap, "topic": topic, "group": topic}
    async with KafkaRunner(flow=check, output=output, dlq=dead, guarantee=guarantee, **place):
        await topics.until_committed(topic, topic, 2)
    found = {record.key: record.value for record in await topics.read(dead)}
    assert found == {None: b"", b"gone": None}


async def test_a_letter_is_shown_without_its_secrets(topics: Topics) -> None:
    name = f"logins-{uuid4().hex[:6]}"
    await topics.make(name, f"{name}.dead", partitions=1)
    await topics.fill(name, json.dumps(NO_USER).encode())
    settings: dict[str, Any] = {"topic": name, "group": name, "dlq": f"{name}.dead"}
    async with KafkaRunner(flow=fails, bootstrap=topics.bootstrap, **settings) as runner:
        await until(lambda: runner.counts["dead"] == 1)
    place = ["--kafka", topics.bootstrap, *(f"--{key}={each}" for key, each in settings.items())]
    (letter,) = await asyncio.to_thread(dlq, "list", place)
    assert (json.loads(letter["value"]), letter["headers"]) == ({"password": MASK}, {})
    assert SECRET not in repr(letter)


async def test_a_replay_is_dropped_with_its_letter_but_not_before_it_has_run(
    topics: Topics,
) -> None:
    place = await with_letters(topics, now_ms(), now_ms(), now_ms())
    retries = f"{place['topic']}.g.retry"

    async def left() -> list[bytes]:
        return [record.value for record in await topics.read(retries)]

    async with KafkaDeadLetters(**place) as letters:
        found = await letters.read()
        await letters.replay(found)
        await letters.drop(found[:1])
        assert await left() == [b"0", b"1", b"2"]
        async with KafkaRunner(flow=flow(lambda x: x), **place) as runner:
            await until(lambda: runner.counts["done"] == 3)
        await letters.drop(found[1:2])
        assert await left() == [b"2"]
        assert [letter.replayed for letter in await letters.read()] == [True]


async def test_the_replay_of_a_letter_that_was_dropped_meanwhile_is_an_error(
    topics: Topics,
) -> None:
    async with KafkaDeadLetters(**await with_letters(topics, now_ms())) as letters:
        found = await letters.read()
        await letters.drop(found)
        with pytest.raises(LetterNotFound, match="already been dropped"):
            await letters.replay(found)


async def test_a_replay_reaches_no_other_group_with_the_same_retry_topic(topics: Topics) -> None:
    name = f"sold-{uuid4().hex[:6]}"
    await topics.make(name, f"{name}.eu", f"{name}.dead", f"{name}.eu.dead", partitions=1)
    await topics.fill(name, b"1")
    ran = list[str]()

    def place(topic: str, group: str) -> dict[str, Any]:
        return {
            "bootstrap": topics.bootstrap,
            "topic": topic,
            "group": group,
            "dlq": f"{topic}.dead",
        }

    def fail_once(_: int) -> None:
        ran.append("own")
        if len(ran) == 1:
            raise ValueError("not yet")

    own = place(name, f"eu.{name}")
    async with (
        KafkaRunner(flow=fail_once, max_attempts=1, **own) as runner,
        KafkaRunner(flow=lambda _: ran.append("other"), **place(f"{name}.eu", name)) as other,
    ):
        await until(lambda: runner.counts["dead"] == 1)
        options = ["--kafka", topics.bootstrap, "--topic", name, "--group", own["group"]]
        await asyncio.to_thread(dlq, "replay", [*options, "--dlq", own["dlq"]])
        await until(lambda: runner.counts["done"] == other.counts["done"] == 1)
    assert ran == ["own", "own"]
