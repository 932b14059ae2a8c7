"""Flows on Kafka topics, with a real broker."""

from __future__ import annotations

import asyncio
import json
import signal
import ssl
from collections import Counter
from itertools import pairwise
from pathlib import Path
from typing import Any

import psutil
import pytest
from aiokafka import AIOKafkaProducer

from holon_actors import ConfigError, Engine, flow
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.kafka import KafkaRunner
from holon_actors.integrations.kafka import source as sources
from holon_actors.integrations.kafka.clients import checked_settings
from holon_actors.viz import TraceRecorder
from tests.integrations.kafka.conftest import Topics, own_broker
from tests.integrations.kafka.member import KILLED, STOPS, member
from tests.integrations.outages import hang_first_session, silent_s, wait_out_outage
from tests.support.waiting import until

# The first test waits for the broker, and the very first one for its jars.
pytestmark = pytest.mark.timeout(300)
ran: Counter[Any] = Counter()


@flow
def double(x: int) -> int:
    ran[x] += 1
    if x < 0:
        raise ValueError(f"{x} is negative")
    return 2 * x


@pytest.fixture(autouse=True)
def _forget() -> None:
    ran.clear()


def runner(topics: Topics, topic: str, **options: Any) -> KafkaRunner:
    known = {"bootstrap": topics.bootstrap, "topic": topic, "group": f"{topic}-group"}
    return KafkaRunner(**{"flow": double, **known, **options})


async def test_results_are_written_with_their_keys_and_offsets_are_committed(
    topics: Topics,
) -> None:
    await topics.make("in", "out")
    await topics.fill("in", *(b"%d" % number for number in range(100)))
    async with runner(topics, "in", output="out") as first:
        await until(lambda: first.counts["done"] == 100)
    records = await topics.read("out")
    assert {record.key: json.loads(record.value) for record in records} == {
        b"k%d" % number: 2 * number for number in range(100)
    }
    await topics.fill("in", b"1000")
    async with runner(topics, "in", output="out") as second:
        await until(lambda: second.counts["done"])
    assert ran[1000] == 1
    assert sum(ran.values()) == 101


async def test_poison_ends_as_a_dead_letter_with_its_bytes_and_the_reason(
    topics: Topics,
) -> None:
    await topics.make("poison", "dead")
    await topics.fill("poison", b"1", b"-1", b"\xff", b'"text"')
    async with runner(topics, "poison", dlq="dead", max_attempts=2) as found:
        await until(lambda: found.counts["dead"] == 3 and found.counts["done"] == 1)
    assert ran == {1: 1, -1: 2}
    letters = {record.value: dict(record.headers) for record in await topics.read("dead")}
    assert letters.keys() == {b"-1", b"\xff", b'"text"'}
    assert letters[b"-1"]["holon-error"] == b"ValueError: -1 is negative"
    assert letters[b"-1"]["holon-attempts"] == b"2"
    assert b"in double\n" in letters[b"-1"]["holon-stack"]
    assert b"not UTF-8" in letters[b"\xff"]["holon-error"]


@flow
def refuse(content: bytes) -> None:
    raise ValueError("\u00e4" * 5_000)


@pytest.mark.full
async def test_a_letter_near_the_size_limit_keeps_its_bytes_and_loses_text(
    topics: Topics,
) -> None:
    name, letters = await topics.new(), await topics.new()
    await topics.fill(name, large := bytes(2**20 - 1_000))
    options = {"flow": refuse, "format": "bytes", "dlq": letters, "max_attempts": 1}
    async with runner(topics, name, **options) as found:
        await until(lambda: found.counts["dead"])
    (letter,) = await topics.read(letters)
    assert letter.value == large
    assert dict(letter.headers)["holon-error"].decode().startswith("ValueError: \u00e4")


@pytest.mark.full
async def test_a_letter_that_cannot_fit_stops_its_partition_and_no_other(
    topics: Topics, caplog: pytest.LogCaptureFixture
) -> None:
    name, letters = await topics.new(), await topics.new()
    small = runner(topics, name, dlq=letters, client={"max_request_size": 10_000})
    async with AIOKafkaProducer(bootstrap_servers=topics.bootstrap) as producer, small:
        await producer.send_and_wait(name, bytes(10_000), partition=0)
        await until(lambda: "raise max_request_size" in caplog.text)
        await producer.send_and_wait(name, b"1", partition=1)
        await until(lambda: small.counts["done"])
    async with runner(topics, name, dlq=letters) as usual:
        await until(lambda: usual.counts["dead"])
    assert [letter.value for letter in await topics.read(letters)] == [bytes(10_000)]


@pytest.mark.full
async def test_results_go_on_with_the_trace_below_their_flow(topics: Topics) -> None:
    name, output = await topics.new(), await topics.new()
    headers = [("Traceparent", f"00-{'1' * 32}-{'2' * 16}-01".encode()), ("baggage", b"a=1")]
    async with AIOKafkaProducer(bootstrap_servers=topics.bootstrap) as producer:
        await producer.send(name, b"1", headers=headers)
        await producer.send(name, b"2")
    async with Engine() as engine:
        with TraceRecorder(engine.system) as recorder:
            async with runner(topics, name, output=output, engine=engine) as found:
                await until(lambda: found.counts["done"] == 2)
    served = {
        span.parent_id: ("traceparent", f"00-{span.trace_id}-{span.span_id}-01".encode())
        for span in recorder.spans
        if span.kind == "served"
    }
    assert {record.value: list(record.headers) for record in await topics.read(output)} == {
        b"2": [headers[1], served["2" * 16]],
        b"4": [served[""]],
    }


async def test_an_unknown_topic_is_named(topics: Topics) -> None:
    with pytest.raises(ConfigError, match="no topic 'nowhere'"):
        async with runner(topics, "nowhere"):
            pass


async def test_members_share_the_partitions_and_lose_nothing(topics: Topics) -> None:
    await topics.make("shared", partitions=4)
    async with runner(topics, "shared") as first:
        await topics.fill("shared", *(b"%d" % number for number in range(200)))
        await until(lambda: len(ran) > 20)
        async with runner(topics, "shared") as second:
            await topics.fill("shared", *(b"%d" % number for number in range(200, 400)))
            await until(lambda: len(ran) == 400, within_s=60.0)
            await until(lambda: second.counts["done"])
        assert first.counts["done"] > 0


async def test_records_with_one_key_keep_their_order(topics: Topics) -> None:
    name = await topics.new(partitions=1)
    async with AIOKafkaProducer(bootstrap_servers=topics.bootstrap) as producer:
        for number in range(60):
            await producer.send(name, b"%d" % number, key=b"%d" % (number % 3))
    order = list[int]()

    @flow
    async def note(x: int) -> None:
        await asyncio.sleep(0.002 * (x % 7))
        order.append(x)

    async with runner(topics, name, flow=note) as found:
        await until(lambda: found.counts["done"] == 60)
    for key in range(3):
        assert [x for x in order if x % 3 == key] == list(range(key, 60, 3))


@pytest.mark.full
async def test_a_slow_partition_holds_up_no_other_and_polls_go_on(topics: Topics) -> None:
    name = await topics.new(partitions=2)
    async with AIOKafkaProducer(bootstrap_servers=topics.bootstrap) as producer:
        for partition, values in ((0, range(-20, 0)), (1, range(1, 101))):
            for number in values:
                await producer.send(name, b"%d" % number, partition=partition)
    gate = asyncio.Event()

    @flow
    async def wait(x: int) -> None:
        if x < 0:
            await gate.wait()

    async with runner(topics, name, flow=wait, concurrency=4) as found:
        await until(lambda: found.counts["done"] == 100)
        polled = found.last_progress
        await until(lambda: found.last_progress != polled)
        gate.set()
        await until(lambda: found.counts["done"] == 120)


@pytest.mark.full
async def test_without_a_place_for_letters_poison_stops_its_partition_and_is_never_skipped(
    topics: Topics,
) -> None:
    name = await topics.new(partitions=1)
    await topics.fill(name, b"1", b"-2", *[b"3"] * 50)
    async with runner(topics, name, max_attempts=1, concurrency=1) as found:
        await until(lambda: ran[-2] >= 2)
        assert found.counts["done"] == 1
    assert await topics.committed(name, f"{name}-group") == 1


@pytest.mark.full
async def test_a_record_that_ends_each_process_that_has_it_becomes_a_letter(
    topics: Topics,
) -> None:
    name, output, letters = [await topics.new(partitions=1) for _ in range(3)]
    await topics.fill(name, *(b"%d" % number for number in (*range(20), 666, *range(20, 40))))
    ended = 0
    while not await topics.read(letters):
        async with member(topics, name, output, letters) as process:
            is_done = asyncio.ensure_future(topics.until_committed(name, f"{name}-group", 41))
            ending = asyncio.ensure_future(process.wait())
            await asyncio.wait([is_done, ending], return_when=asyncio.FIRST_COMPLETED)
            await end_tasks(is_done)
            ended += process.returncode == KILLED
    (letter,) = await topics.read(letters)
    assert letter.value == b"666"
    assert b"has ended its process" in dict(letter.headers)["holon-error"]
    assert ended >= 5
    assert {int(record.value) for record in await topics.read(output)} == {
        2 * number for number in range(40)
    }


@pytest.mark.full
async def test_a_member_that_wakes_up_after_its_partition_has_gone_writes_nothing(
    topics: Topics, capfd: pytest.CaptureFixture[str]
) -> None:
    name, output, letters = [await topics.new(partitions=1) for _ in range(3)]
    await topics.fill(name, b"%d" % STOPS)
    async with member(topics, name, output, letters, "exactly-once") as zombie:
        status = psutil.Process(zombie.pid).status
        await until(lambda: status() == psutil.STATUS_STOPPED, within_s=120.0)
        async with runner(topics, name, output=output, guarantee="exactly-once"):
            await topics.until_committed(name, f"{name}-group", 1)
        zombie.send_signal(signal.SIGCONT)  # its flow returns, and it has a result to commit
        await topics.fill(name, b"1")
        await topics.until_committed(name, f"{name}-group", 2)  # it is a member again
    assert [int(record.value) for record in await topics.read(output)] == [2 * STOPS, 2]
    assert "ProducerFenced" in capfd.readouterr().err


@pytest.mark.full
async def test_a_member_without_partitions_shows_that_its_broker_answers(
    topics: Topics, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def take_none(*_: object) -> None:
        pass

    def has_heard_again() -> bool:
        seen.append(silent_s(found))
        return sum(later < earlier for earlier, later in pairwise(seen)) > 2

    seen = list[float]()
    monkeypatch.setattr(sources, "LAG_S", 0.0)
    monkeypatch.setattr(sources.KafkaSource, "assigned", take_none)
    async with runner(topics, await topics.new()) as found:
        await until(has_heard_again, within_s=60.0)


@pytest.mark.full
async def test_records_are_read_in_every_compression(topics: Topics) -> None:
    topic = await topics.new()
    for number, codec in enumerate(("gzip", "lz4", "snappy", "zstd")):
        made = AIOKafkaProducer(bootstrap_servers=topics.bootstrap, compression_type=codec)
        async with made as producer:  # it leaves as it is what would not shrink
            await producer.send(topic, b"%d" % number + b" " * 1_000)
    async with runner(topics, topic):
        await until(lambda: len(ran) == 4, within_s=60.0)


@pytest.mark.full
async def test_a_client_that_hangs_is_replaced(
    topics: Topics, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    hang_first_session(sources.KafkaSource, monkeypatch)
    topic = await topics.new()
    await topics.fill(topic, b"1", b"2", b"3")
    async with runner(topics, topic):
        await until(lambda: len(ran) == 3, within_s=120.0)
    assert "ConsumerStuck" in caplog.text


async def test_a_broker_that_is_away_at_the_start_or_for_a_minute_is_waited_for(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The minute is a moment, except in `make soak`."""
    gate = asyncio.Event()

    @flow
    async def wait(x: int) -> int:
        ran[x] += 1
        await gate.wait()
        return x

    with own_broker(tmp_path) as broker:
        topics = Topics(broker.address)
        async with runner(topics, "late", flow=wait, output="out") as found:
            assert "unreachable" in str(found.why_not_ready)
            broker.start()
            await topics.make("out", "late")
            await topics.fill("late", *(b"%d" % number for number in range(30)))
            await until(lambda: ran, within_s=60.0)
            broker.kill()
            gate.set()
            await wait_out_outage(found, caplog)
            await until(lambda: not found.ready, within_s=60.0)
            broker.start()
            await topics.fill("late", b"30")
            await until(lambda: len(ran) == 31, within_s=120.0)
            await topics.until_committed("late", "late-group", 31)
            await until(lambda: found.ready, within_s=60.0)
        assert {int(record.value) for record in await topics.read("out")} == {*range(31)}


@pytest.mark.full
def test_a_setting_that_aiokafka_does_not_have_is_named() -> None:
    with pytest.raises(ConfigError, match="'sasl_password'"):
        runner(Topics("127.0.0.1:1"), "any", client={"sasl_password": "x"})


@pytest.mark.full
def test_tls_checks_the_broker_and_names_a_file_that_is_wrong() -> None:
    context = checked_settings("a:1", {"security_protocol": "SASL_SSL"})["ssl_context"]
    assert (context.verify_mode, context.check_hostname) == (ssl.CERT_REQUIRED, True)
    with pytest.raises(ConfigError, match="ssl_cafile='nowhere'"):
        checked_settings("a:1", {"security_protocol": "SSL", "ssl_cafile": "nowhere"})
    with pytest.raises(ConfigError, match="security_protocol SSL"):
        checked_settings("a:1", {"ssl_cafile": "ca.pem"})
