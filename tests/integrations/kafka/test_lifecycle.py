"""Clients and runners leave nothing behind, whenever they end."""

from __future__ import annotations

import asyncio
import gc
from pathlib import Path
from typing import Any

import pytest
from aiokafka import AIOKafkaProducer
from aiokafka.conn import AIOKafkaConnection
from aiokafka.protocol.metadata import MetadataRequest

from holon_actors.integrations.kafka import KafkaRunner, clients
from holon_actors.integrations.kafka.clients import start_client, stop_client
from tests.integrations.kafka.conftest import Topics, own_broker
from tests.support.waiting import until

pytestmark = [pytest.mark.timeout(300), pytest.mark.full]  # the first test waits for the broker


def same(x: int) -> int:
    return x


async def runner(topics: Topics, guarantee: Any) -> tuple[str, KafkaRunner]:
    name, output = await topics.new(), await topics.new()
    place = {"bootstrap": topics.bootstrap, "topic": name, "group": name, "output": output}
    return name, KafkaRunner(flow=same, guarantee=guarantee, **place)


async def wait_until_no_task_is_left() -> None:
    """Each open connection has a task that reads it."""
    await until(lambda: asyncio.all_tasks() == {asyncio.current_task()})
    gc.collect()  # what was not closed warns now


async def test_a_start_that_is_cancelled_in_its_first_request_leaves_no_connection(
    bootstrap: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    send, used = AIOKafkaConnection.send, list[AIOKafkaConnection]()

    def cancel_and_send(self: AIOKafkaConnection, request: Any, **options: Any) -> Any:
        if isinstance(request, MetadataRequest):
            used.append(self)
            starting.cancel()
        return send(self, request, **options)

    monkeypatch.setattr(AIOKafkaConnection, "send", cancel_and_send)
    monkeypatch.setattr(clients, "CANCEL_S", 60.0)
    producer = AIOKafkaProducer(bootstrap_servers=bootstrap)
    starting = asyncio.ensure_future(start_client(producer))
    await asyncio.wait([starting])
    await stop_client(producer)
    assert starting.cancelled()
    assert {connection.connected() for connection in used} == {False}


async def test_a_runner_that_ends_as_it_gets_its_partitions_leaves_no_producer(
    topics: Topics,
) -> None:
    _, found = await runner(topics, "exactly-once")
    async with found:
        pass
    await wait_until_no_task_is_left()


async def test_runners_that_end_while_the_broker_is_away_leave_no_task(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(clients, "STOP_S", 0.5)
    with own_broker(tmp_path) as broker:
        broker.start()
        topics = Topics(broker.address)
        made = dict([await runner(topics, each) for each in ("at-least-once", "exactly-once")])
        for name in made:
            await topics.fill(name, *[b"1"] * 5_000)
        first, second = made.values()
        async with second, first:
            await until(lambda: first.counts["done"] and second.counts["done"], within_s=120.0)
            broker.kill()
            await asyncio.gather(first.drain(0.0), second.drain(0.0))
    await wait_until_no_task_is_left()
