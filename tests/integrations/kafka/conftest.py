"""A real Kafka for the tests of this folder, or that of HOLON_KAFKA_BOOTSTRAP."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager
from pathlib import Path
from typing import Any
from uuid import uuid4

import pytest
from aiokafka import AIOKafkaConsumer, AIOKafkaProducer
from aiokafka.admin import AIOKafkaAdminClient, NewTopic
from aiokafka.errors import GroupCoordinatorNotAvailableError

from holon_actors.integrations.kafka.clients import start_client, stop_client
from tests.support.services.kafka import KafkaBroker
from tests.support.services.server import ServiceMissing, skip_or_fail


@pytest.fixture(scope="session")
def broker(tmp_path_factory: pytest.TempPathFactory) -> Iterator[KafkaBroker]:
    """The broker that the tests share. Those that ask for it need its settings."""
    with own_broker(tmp_path_factory.mktemp("kafka"), has_logins=True) as found:
        found.start()
        yield found


@pytest.fixture(scope="session")
def bootstrap(request: pytest.FixtureRequest) -> str:
    return os.environ.get("HOLON_KAFKA_BOOTSTRAP") or request.getfixturevalue("broker").address


@contextmanager
def own_broker(folder: Path, **options: Any) -> Iterator[KafkaBroker]:
    """Yield a broker that has not started yet, and kill it at the end."""
    try:
        broker = KafkaBroker(folder, **options)
    except ServiceMissing as error:
        skip_or_fail(error)
    try:
        yield broker
    finally:
        broker.kill()


@asynccontextmanager
async def running(client: Any) -> AsyncIterator[Any]:
    """Yield a client of aiokafka. Its own `async with` may leave connections behind."""
    try:
        await start_client(client)
        yield client
    finally:
        await stop_client(client)


class Topics:
    """Makes topics, fills them, and reads them to their end."""

    def __init__(self, bootstrap: str) -> None:
        self.bootstrap = bootstrap

    async def make(self, *names: str, partitions: int = 2, config: Any = None) -> None:
        async with self.admin() as admin:
            made = [NewTopic(name, partitions, 1, topic_configs=config) for name in names]
            await admin.create_topics(made)
            # The broker learns of them a moment after the controller has answered.
            while not {*names} <= {*await admin.list_topics()}:  # noqa: ASYNC110  # nobody tells
                await asyncio.sleep(0.01)

    async def delete(self, name: str) -> None:
        async with self.admin() as admin:
            await admin.delete_topics([name])
            while name in await admin.list_topics():  # noqa: ASYNC110  # nobody tells
                await asyncio.sleep(0.01)

    async def new(self, partitions: int = 2, config: Any = None) -> str:
        """Make a topic that nobody else has."""
        name = f"topic-{uuid4().hex[:12]}"
        await self.make(name, partitions=partitions, config=config)
        return name

    async def committed(self, topic: str, group: str) -> int:
        """Return the sum of the offsets that a group has committed."""
        async with self.admin() as admin:
            try:
                offsets = await admin.list_consumer_group_offsets(group)
            except GroupCoordinatorNotAvailableError:  # the broker has not had a group yet
                return 0
        return sum(each.offset for part, each in offsets.items() if part.topic == topic)

    async def until_committed(self, topic: str, group: str, least: int) -> None:
        """Wait until a group has committed so many records."""
        while await self.committed(topic, group) < least:  # noqa: ASYNC110  # nobody tells
            await asyncio.sleep(0.05)

    def admin(self) -> AbstractAsyncContextManager[AIOKafkaAdminClient]:
        return running(AIOKafkaAdminClient(bootstrap_servers=self.bootstrap))

    async def fill(self, topic: str, *values: bytes) -> None:
        async with AIOKafkaProducer(bootstrap_servers=self.bootstrap) as producer:
            for number, value in enumerate(values):
                await producer.send(topic, value, key=b"k%d" % number)

    async def read(self, topic: str) -> list[Any]:
        """Return all committed records."""
        consumer = AIOKafkaConsumer(
            topic,
            bootstrap_servers=self.bootstrap,
            isolation_level="read_committed",
            auto_offset_reset="earliest",
        )
        async with running(consumer):
            parts = list(consumer.assignment())
            await consumer.seek_to_beginning(*parts)
            ends = await consumer.end_offsets(parts)
            records = []
            while any([await consumer.position(part) < ends[part] for part in parts]):
                for found in (await consumer.getmany(timeout_ms=200)).values():
                    records += found
            return records


@pytest.fixture
def topics(bootstrap: str) -> Topics:
    return Topics(bootstrap)
