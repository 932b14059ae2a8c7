"""A flow on a Kafka topic, beside a loop of aiokafka that does the same with nothing around it.

kafka-flow: records per second of the consumer's CPU time, including its start and stop. The broker
is a real one in another process, and comes from Maven: see `tests.support.services`.
All consumers read a full topic, double each number, write the results to another topic and commit
their offsets. Holon has its defaults; the option `tuned` runs the flow inline with a higher
concurrency, `bare` runs the loop, and `faststream` runs FastStream.
"""

import asyncio
import json
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from benchmarks.workers._serve import on_loop, options, serve
from holon_actors import flow
from holon_actors.integrations.kafka import KafkaRunner

CONCURRENCY = 10  # Holon's default
TUNED_CONCURRENCY = 100


def double(x: int) -> int:
    """Return twice the number."""
    return 2 * x


@asynccontextmanager
async def _topic(count: int) -> AsyncIterator[str]:
    """Start a broker with a topic that has so many numbers. Yields its address."""
    from aiokafka import AIOKafkaProducer
    from aiokafka.admin import AIOKafkaAdminClient, NewTopic

    from tests.support.services.kafka import KafkaBroker

    with tempfile.TemporaryDirectory() as folder:
        broker = KafkaBroker(Path(folder))
        await asyncio.to_thread(broker.start)
        try:
            admin = AIOKafkaAdminClient(bootstrap_servers=broker.address)
            await admin.start()
            await admin.create_topics([NewTopic(name, 1, 1) for name in ("in", "out")])
            await admin.close()
            async with AIOKafkaProducer(bootstrap_servers=broker.address, linger_ms=20) as producer:
                for number in range(count):
                    await producer.send("in", b"%d" % number)
            yield broker.address
        finally:
            broker.stop()


async def _with_holon(address: str, count: int) -> None:
    settings: dict[str, Any] = {"flow": flow(double)}
    if "tuned" in options():
        settings = {"flow": flow(double, isolation="inline"), "concurrency": TUNED_CONCURRENCY}
    async with KafkaRunner(
        bootstrap=address, topic="in", group="g", output="out", **settings
    ) as runner:
        while runner.counts["done"] < count:  # noqa: ASYNC110  # there is no event to wait for
            await asyncio.sleep(0.01)


async def _with_faststream(address: str, count: int) -> None:
    from faststream.kafka import KafkaBroker

    broker, done = KafkaBroker(address, logger=None), []

    def handle(x: int) -> int:
        done.append(x)
        return double(x)

    settings: dict[str, Any] = {"group_id": "g", "auto_offset_reset": "earliest"}
    broker.subscriber("in", max_workers=CONCURRENCY, **settings)(broker.publisher("out")(handle))
    async with broker:
        await broker.start()
        while len(done) < count:  # noqa: ASYNC110
            await asyncio.sleep(0.01)


async def _bare(address: str, count: int) -> None:
    from aiokafka import AIOKafkaConsumer, AIOKafkaProducer

    settings: dict[str, Any] = {"bootstrap_servers": address}
    async with (
        AIOKafkaProducer(enable_idempotence=True, **settings) as producer,
        AIOKafkaConsumer(
            "in",
            group_id="g",
            enable_auto_commit=False,
            auto_offset_reset="earliest",
            isolation_level="read_committed",
            **settings,
        ) as consumer,
    ):
        done = 0
        while done < count:
            sent = []
            for records in (await consumer.getmany(timeout_ms=200, max_records=500)).values():
                for record in records:
                    value = json.dumps(2 * json.loads(record.value)).encode()
                    sent.append(await producer.send("out", value, key=record.key))
            await asyncio.gather(*sent)
            if sent:
                await consumer.commit()
            done += len(sent)


async def throughput(count: int) -> float:
    """Records per second of CPU time."""
    work = _bare if "bare" in options() else _with_holon
    if "faststream" in options():
        import faststream.kafka  # noqa: F401  # before the clock starts

        work = _with_faststream
    async with _topic(count) as address:
        began = time.process_time()
        await work(address, count)
        return count / (time.process_time() - began)


if __name__ == "__main__":
    serve({"kafka-flow": on_loop(throughput)})
