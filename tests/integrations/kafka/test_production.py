"""Topics with many partitions, large records, offline partitions and other clients."""

import asyncio
import json
from collections import Counter
from pathlib import Path

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.admin import NewPartitions, NewTopic
from aiokafka.coordinator.assignors.range import RangePartitionAssignor

from holon_actors import ConfigError, current_call
from holon_actors.integrations.kafka import KafkaRunner
from tests.integrations.kafka.conftest import Topics, own_broker, running
from tests.integrations.kafka.member import CLIENT
from tests.mesh.processes import started
from tests.support.waiting import until

pytestmark = pytest.mark.timeout(300)  # The first test waits for the broker.
both_guarantees = pytest.mark.parametrize("guarantee", ["at-least-once", "exactly-once"])


def runner_of(topics, name, flow=str, **options):
    return KafkaRunner(
        bootstrap=topics.bootstrap, topic=name, flow=flow, **{"group": name} | options
    )


async def send(topics, name, partition, *values, key=None):
    producer = AIOKafkaProducer(bootstrap_servers=topics.bootstrap, compression_type="lz4")
    async with running(producer):
        for value in values:
            await producer.send_and_wait(name, value, key=key, partition=partition)


async def until_done(runner, count):
    await until(lambda: runner.counts["done"] == count, within_s=120)


@pytest.mark.matrix
@both_guarantees
@pytest.mark.parametrize("policy", ["earliest", "latest"])
async def test_a_new_group_starts_on_many_quiet_partitions(topics, guarantee, policy):
    name = await topics.new(60)
    options = {"output": await topics.new(1), "client": {"auto_offset_reset": policy}}
    async with runner_of(topics, name, guarantee=guarantee, **options) as runner:
        await until(lambda: len(runner._session.intake.sources) == 60, within_s=120)
        await send(topics, name, 59, b"1")
        await until_done(runner, 1)


@pytest.mark.full
async def test_an_offline_partition_is_named_and_holds_up_no_other(tmp_path_factory):
    with (
        own_broker(tmp_path_factory.mktemp("first")) as first,
        own_broker(tmp_path_factory.mktemp("second"), joins=first) as second,
    ):
        await asyncio.to_thread(first.start)
        topics = Topics(first.address)
        await topics.make("__consumer_offsets", partitions=1)
        await asyncio.to_thread(second.start)
        async with topics.admin() as admin:
            await admin.create_topics([NewTopic("views", -1, -1, {0: [1], 1: [2]})])
        await send(topics, "views", 1, b"1")
        await asyncio.to_thread(second.stop)
        latest = runner_of(topics, "views", group="latest", client={"auto_offset_reset": "latest"})
        async with runner_of(topics, "views") as earliest, latest:
            await send(topics, "views", 0, b"2", b"3")
            await until_done(earliest, 2)
            await until_done(latest, 2)
            await until(lambda: "no leader for partition 1" in str(earliest.why_not_ready))
            await asyncio.to_thread(second.start)
            await until_done(earliest, 3)
            await until(lambda: earliest.ready and latest.ready, within_s=120)


@pytest.mark.matrix
@pytest.mark.parametrize("buffer_size", [2_000_000, 1])
async def test_a_backlog_stays_in_kafka_and_other_partitions_get_the_free_slots(
    topics, buffer_size
):
    name = await topics.new(2)
    gate = asyncio.Event()

    async def index(page: bytes) -> None:
        if len(page) > 1:
            await gate.wait()

    await send(topics, name, 0, *[b"x" * 200_000] * 50, key=b"slow")
    async with runner_of(
        topics, name, index, format="bytes", buffer_size=buffer_size, timeout=200
    ) as runner:
        await until(lambda: runner._session.running)
        await send(topics, name, 1, *[b"x"] * 100)
        await until_done(runner, 100)
        states = runner._session.source._partitions.values()
        assert sum(state.size for state in states) <= buffer_size + 500_000
        gate.set()
        await until_done(runner, 150)
        assert sum(state.size for state in states) == 0


@pytest.mark.full
async def test_a_runner_joins_a_group_that_has_only_the_range_assignor(topics):
    name = await topics.new(2)
    other = AIOKafkaConsumer(
        name,
        bootstrap_servers=topics.bootstrap,
        group_id=name,
        partition_assignment_strategy=[RangePartitionAssignor],
    )
    for partition in (0, 1):
        await send(topics, name, partition, b"1")
    async with running(other):
        with pytest.raises(ConfigError, match="do not offer the assignor sticky"):
            await runner_of(
                topics, name, client={"partition_assignment_strategy": ["sticky"]}
            ).start()
        async with runner_of(topics, name) as runner:
            await until(lambda: len(runner._session.intake.sources) == 1)


@pytest.mark.full
@pytest.mark.parametrize("is_running", [False, True])
async def test_a_restarted_static_member_reads_an_added_partition(topics, is_running):
    name = await topics.new(1)
    client = {"group_instance_id": "a", "session_timeout_ms": 200_000, "metadata_max_age_ms": 500}

    async def add_partition():
        async with topics.admin() as admin:
            await admin.create_partitions({name: NewPartitions(2)})
        await topics.new(1)  # The broker learns of changes in their order.
        await send(topics, name, 1, b"1")

    async with runner_of(topics, name, client=client):
        pass
    if not is_running:
        await add_partition()
    async with runner_of(topics, name, client=client) as runner:
        if is_running:
            await add_partition()
        await until_done(runner, 1)


@pytest.mark.full
async def test_a_record_does_not_wait_for_a_long_fetch(topics, caplog):
    name = await topics.new(2)
    await send(topics, name, 0, b"1")
    async with runner_of(topics, name, client={"fetch_max_wait_ms": 12_000}) as runner:
        await until_done(runner, 1)
        await until(lambda: runner.lag == 0, within_s=120)
    assert "unreachable" not in caplog.text


@pytest.mark.full
async def test_a_dead_letter_has_the_bytes_that_a_deserializer_got(topics):
    name, output, dlq = [await topics.new(1) for _ in range(3)]
    await topics.fill(name, b"ff", b"zz", b"0")

    def describe(number: int) -> str:
        return current_call().key + str(255 // number)

    client = {"value_deserializer": lambda value: int(value, 16), "key_deserializer": bytes.decode}
    async with runner_of(
        topics, name, describe, output=output, dlq=dlq, max_attempts=1, client=client
    ):
        await topics.until_committed(name, name, 3)
    assert [(record.key, record.value) for record in await topics.read(output)] == [
        (b"k0", b'"k01"')
    ]
    assert {record.value for record in await topics.read(dlq)} == {b"zz", b"0"}


@pytest.mark.matrix
@both_guarantees
async def test_an_item_that_the_topic_rejects_makes_one_dead_letter(topics, guarantee):
    name, dlq = [await topics.new(1) for _ in range(2)]
    output = await topics.new(1, {"max.message.bytes": "2000"})
    await topics.fill(name, b"[1, 2]", b"[3, 5000, 4]", b"[]", b"[5, 6]")
    options = {"output": output, "dlq": dlq, "guarantee": guarantee, "split": True, "encode": bytes}
    async with runner_of(topics, name, lambda sizes: sizes, **options):
        await topics.until_committed(name, name, 4)
    sizes = [len(record.value) for record in await topics.read(output)]
    if guarantee == "at-least-once":
        sizes = [size for size in sizes if size not in (3, 4)]
    assert sizes in ([1, 2, 5, 6], [5, 6, 1, 2])
    assert [record.value for record in await topics.read(dlq)] == [b"[3, 5000, 4]"]


@pytest.mark.full
@both_guarantees
async def test_a_splitting_consumer_that_is_killed_loses_no_item(topics, guarantee, tmp_path):
    name, output = [await topics.new(3) for _ in range(2)]
    await topics.fill(name, *(b"%d" % order for order in range(3000)))
    settings = tmp_path / "client.json"
    settings.write_text(json.dumps(CLIENT))
    command = ["consume", str(Path(__file__).with_name("splitting.py")), "--split"]
    command += [f"--kafka={topics.bootstrap}", f"--topic={name}", f"--group={name}"]
    command += [f"--output={output}", "--output-key=order_of", f"--kafka-client={settings}"]
    if guarantee == "exactly-once":
        command.append("--exactly-once")
    for committed in (300, 1200, 3000):
        process = await started(*command)
        try:
            await topics.until_committed(name, name, committed)
        finally:
            process.kill()
            await process.communicate()
    records = await topics.read(output)
    counts = Counter((int(record.key), *json.loads(record.value)) for record in records)
    expected = [(order, order, part) for order in range(3000) for part in range(order % 4)]
    assert sorted(counts, key=lambda item: item[0]) == expected
    if guarantee == "exactly-once":
        assert len(records) == len(expected)
