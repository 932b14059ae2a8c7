"""A runner through the routine events of a real broker: rebalances, compaction and retention."""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Any

import pytest
from aiokafka import AIOKafkaProducer, TopicPartition
from aiokafka.admin import RecordsToDelete
from aiokafka.admin.config_resource import ConfigResource, ConfigResourceType
from aiokafka.record.memory_records import MemoryRecords

from holon_actors import current_call, flow
from holon_actors.integrations.kafka import KafkaDeadLetters, KafkaRunner, results
from tests.integrations.kafka.conftest import Topics, running
from tests.support.services.kafka import KafkaBroker
from tests.support.waiting import until

pytestmark = [pytest.mark.timeout(300), pytest.mark.full]  # the first test waits for the broker
both_guarantees = pytest.mark.parametrize("guarantee", ["at-least-once", "exactly-once"])
COMPACT = {"cleanup.policy": "compact"}
ran: Counter[Any] = Counter()


@flow(idempotent=False)
async def letters(x: int) -> str:
    ran[x] += 1
    return "x" * x


@pytest.fixture(autouse=True)
def _forget() -> None:
    ran.clear()


def runner(topics: Topics, topic: str, **options: Any) -> KafkaRunner:
    known = {"bootstrap": topics.bootstrap, "topic": topic, "group": topic, "flow": letters}
    return KafkaRunner(**known | options)


async def write(topics: Topics, topic: str, *records: tuple[bytes | None, bytes | None]) -> None:
    async with running(AIOKafkaProducer(bootstrap_servers=topics.bootstrap)) as producer:
        for key, value in records:
            await producer.send(topic, value, key=key, partition=0)


async def configure(topics: Topics, topic: str, config: dict[str, str]) -> None:
    async with topics.admin() as admin:
        await admin.alter_configs([ConfigResource(ConfigResourceType.TOPIC, topic, config)])


@both_guarantees
async def test_a_rebalance_waits_for_slow_flows_and_no_record_runs_twice(
    topics: Topics, guarantee: str
) -> None:
    """The flows outlast the session timeout, for which aiokafka's group would wait by itself."""
    name, output, dead = [await topics.new(1) for _ in range(3)]
    await write(topics, name, (b"a", b"0"), (b"a", b"1"), (b"b", b"2"))  # 1 waits for its key
    gate = asyncio.Event()

    @flow(idempotent=False)
    async def slow(x: int) -> int:
        ran[x] += 1
        await gate.wait()
        return x

    client = {"session_timeout_ms": 3_000, "heartbeat_interval_ms": 200}
    options = {"flow": slow, "output": output, "dlq": dead, "guarantee": guarantee}
    second = runner(topics, name, client=client, **options)
    async with runner(topics, name, client=client, **options) as first:
        await until(lambda: len(ran) == 2, within_s=60.0)
        joining = asyncio.ensure_future(second.start())
        try:
            await until(lambda: first._session.source._is_revoking, within_s=60.0)
            assert not (await asyncio.wait([joining], timeout=3.5))[0]
            assert "joining the group" in str(second.why_not_ready)
            gate.set()
            await joining
            await topics.until_committed(name, name, 3)
        finally:
            await second.stop()
    assert ran == {0: 1, 1: 1, 2: 1}
    assert sorted(record.value for record in await topics.read(output)) == [b"0", b"1", b"2"]
    assert await topics.read(dead) == []


def has_empty_control_batch(broker: KafkaBroker, topic: str) -> bool:
    for segment in (broker.folder / "data" / f"{topic}-0").glob("*.log"):
        try:
            batches = MemoryRecords(segment.read_bytes())
        except FileNotFoundError:  # the cleaner has replaced it
            continue
        while batches.has_next():
            batch = batches.next_batch()
            if batch.is_control_batch and not list(batch):
                return True
    return False


async def test_a_compacted_topic_is_read_past_the_remains_of_a_transaction(
    broker: KafkaBroker,
) -> None:
    topics = Topics(broker.address)
    soon = {"segment.ms": "50", "delete.retention.ms": "0", "min.cleanable.dirty.ratio": "0"}
    name = await topics.new(1, COMPACT | soon)
    place = {"bootstrap_servers": topics.bootstrap, "transactional_id": name}
    async with running(AIOKafkaProducer(**place)) as producer:
        await producer.begin_transaction()
        await producer.send_and_wait(name, b"1", key=b"a")
        async with running(AIOKafkaProducer(**place)):
            pass  # it aborts that transaction, and the cleaner keeps the batch with its epoch
    async with running(AIOKafkaProducer(bootstrap_servers=topics.bootstrap)) as producer:
        while not has_empty_control_batch(broker, name):  # only closed segments are compacted
            await producer.send_and_wait(name, b"2", key=b"a")
            await asyncio.sleep(0.1)
        await producer.send_and_wait(name, b"3", key=b"b")
    async with runner(topics, name):
        await until(lambda: ran[3], within_s=60.0)
    assert not ran[1]


@both_guarantees
async def test_only_the_results_that_a_topic_rejects_become_dead_letters(
    topics: Topics, guarantee: str
) -> None:
    name, dead = await topics.new(1), await topics.new(1, COMPACT)
    output = await topics.new(1, COMPACT | {"max.message.bytes": "500"})
    good = [(b"%d" % size, b"%d" % size) for size in range(100, 120)]  # too large as one batch
    await write(topics, name, *good[:5], (None, b"7"), *good[5:15], (b"k", b"900"), *good[15:])
    options = {"output": output, "dlq": dead, "guarantee": guarantee, "concurrency": 30}
    async with runner(topics, name, **options) as found:
        await topics.until_committed(name, name, 22)
    assert found.counts == {"done": 20, "failed": 0, "dead": 2}
    assert set(ran.values()) == {1}
    assert sorted(record.key for record in await topics.read(output)) == [key for key, _ in good]
    place = {"bootstrap": topics.bootstrap, "topic": name, "group": name, "dlq": dead}
    async with KafkaDeadLetters(**place) as queue:
        errors = {letter.key: letter.error for letter in await queue.read()}
    assert "requires a key" in errors[None]
    assert "max.message.bytes" in errors[b"k"]


@both_guarantees
async def test_without_a_dlq_a_rejected_result_is_kept_until_its_topic_accepts_it(
    topics: Topics,
    guarantee: str,
    monkeypatch: pytest.MonkeyPatch,
    caplog: pytest.LogCaptureFixture,
) -> None:
    monkeypatch.setattr(results, "HOLD_S", 0.5)
    name, output = await topics.new(1), await topics.new(1, {"max.message.bytes": "500"})
    await write(topics, name, (b"a", b"1"), (b"a", b"900"), (b"a", b"2"))
    async with runner(topics, name, output=output, guarantee=guarantee) as found:
        await until(lambda: caplog.text.count("the partition waits") > 1, within_s=60.0)
        assert await topics.committed(name, name) <= 1
        await until(lambda: found._session.is_blocked)  # so it does not count as stuck
        await configure(topics, output, {"max.message.bytes": "5000"})
        await write(topics, name, (b"a", b"3"))
        await topics.until_committed(name, name, 4)
    assert ran == {1: 1, 900: 1, 2: 1, 3: 1}
    assert [len(record.value) - 2 for record in await topics.read(output)] == [1, 900, 2, 3]


@pytest.mark.parametrize(("policy", "lost"), [("earliest", 3), ("latest", 5), ("none", 0)])
async def test_records_that_retention_has_deleted_are_reported(
    topics: Topics, policy: str, lost: int, caplog: pytest.LogCaptureFixture
) -> None:
    name = await topics.new(1)
    await topics.fill(name, b"0")
    async with runner(topics, name):
        await until(lambda: ran, within_s=60.0)
    await topics.fill(name, *(b"%d" % number for number in range(1, 6)))
    async with topics.admin() as admin:
        await admin.delete_records({TopicPartition(name, 0): RecordsToDelete(4)})
    async with runner(topics, name, client={"auto_offset_reset": policy}) as found:
        if policy == "none":
            await until(lambda: "deleted" in str(found.why_not_ready), within_s=60.0)
        else:
            await topics.until_committed(name, name, 6)
    assert found.lost == lost
    assert f"offsets 1 to 3 of partition 0 of {name!r}" in caplog.text
    assert set(ran) == ({0, 4, 5} if policy == "earliest" else {0})


async def test_a_partition_that_ends_before_the_groups_offset_is_reported_and_read_again(
    topics: Topics, caplog: pytest.LogCaptureFixture
) -> None:
    name = await topics.new(1)
    await topics.fill(name, b"1", b"2")
    async with runner(topics, name) as found:
        await topics.until_committed(name, name, 2)
        found._session.source._clients.consumer.seek(TopicPartition(name, 0), 50)  # as if it shrank
        await until(lambda: ran[2] == 2, within_s=60.0)
    assert found.lost == 1
    assert "was truncated or recreated" in caplog.text


async def test_a_group_that_starts_at_the_latest_offset_misses_nothing_in_a_restart(
    topics: Topics,
) -> None:
    name, latest = await topics.new(1), {"auto_offset_reset": "latest"}
    await topics.fill(name, b"1")
    async with runner(topics, name, client=latest):
        pass
    await topics.fill(name, b"2")
    async with runner(topics, name, client=latest):
        await until(lambda: ran, within_s=60.0)
    assert ran == {2: 1}


@pytest.mark.parametrize("form", ["json", "bytes"])
async def test_a_tombstone_is_passed_on_as_one(topics: Topics, form: str) -> None:
    name, output = await topics.new(1), await topics.new(1)
    await write(topics, name, (b"a", b"1"), (b"a", None))
    async with runner(topics, name, flow=lambda value: value, output=output, format=form):
        await topics.until_committed(name, name, 2)
    assert [record.value for record in await topics.read(output)] == [b"1", None]


def describe(_: int) -> list[Any]:
    call = current_call()
    return [call.key.decode(), call.headers["tenant"], call.timestamp.timestamp()]


@pytest.mark.parametrize("isolation", ["inline", "process"])
async def test_a_flow_knows_its_record_and_its_result_has_the_time_of_its_writing(
    topics: Topics, isolation: str
) -> None:
    name, output = await topics.new(1, {"retention.ms": "-1"}), await topics.new(1)
    async with running(AIOKafkaProducer(bootstrap_servers=topics.bootstrap)) as producer:
        for n in range(1, 61):  # enough for batches
            about = {
                "key": b"%d" % n,
                "headers": [("Tenant", b"t%d" % n)],
                "timestamp_ms": 1000 * n,
            }
            await producer.send(name, b"0", **about)
    async with runner(topics, name, flow=flow(describe, isolation=isolation), output=output):
        await topics.until_committed(name, name, 60)
    records = await topics.read(output)
    assert {record.value for record in records} == {
        b'["%d", "t%d", %d.0]' % (n, n, n) for n in range(1, 61)
    }
    assert min(record.timestamp for record in records) > 60_000


async def test_a_runner_whose_topic_is_deleted_is_not_ready_until_it_is_back(
    topics: Topics, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("holon_actors.integrations.kafka.source.LAG_S", 0.1)
    monkeypatch.setattr("holon_actors.integrations.kafka.source.ASK_S", 1.0)
    name = await topics.new(1)
    async with runner(topics, name, client={"metadata_max_age_ms": 500}) as found:
        await topics.delete(name)
        await until(lambda: f"no topic {name!r}" in str(found.why_not_ready), within_s=60.0)
        await topics.make(name, partitions=1)
        await topics.fill(name, b"1")
        await until(lambda: ran and found.ready, within_s=60.0)


@both_guarantees
async def test_the_offset_passes_markers_and_aborted_records_at_the_end_of_a_partition(
    topics: Topics, guarantee: str
) -> None:
    topic, output = await topics.new(1), await topics.new(1)
    place = {"bootstrap_servers": topics.bootstrap, "transactional_id": topic}
    async with running(AIOKafkaProducer(**place)) as producer:
        async with producer.transaction():
            await producer.send(topic, b"1")
        await producer.begin_transaction()
        await producer.send_and_wait(topic, b"2")
        await producer.abort_transaction()
    async with runner(topics, topic, output=output, guarantee=guarantee):
        await topics.until_committed(topic, topic, 4)
    assert await topics.committed(topic, topic) == 4
    assert [each.value for each in await topics.read(output)] == [b'"x"']
