"""Durable flows on a Redis stream."""

from __future__ import annotations

import asyncio
from uuid import uuid4

import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.durable.client.job_store import JobStore
from holon_actors.integrations.redis import RedisStreamConsumer
from holon_actors.persistence.connection import store_connection
from holon_actors.serving.jobs import job_id_of
from holon_actors.storage.store import StoreFailure
from tests.support.waiting import until


@flow(durable=True)
async def ship(x: int) -> int:
    return x + await flows.wait_for_event("paid", int)


def consumer(url, stream, store, **options):
    known = {"url": url, "stream": stream, "group": "g", "dlq": f"{stream}.dlq"}
    return RedisStreamConsumer(flow=ship, store=store, **known, **options)


async def test_an_entry_is_acknowledged_once_its_job_is_stored(redis_url, client):
    stream, engine = uuid4().hex, DurableEngine(":memory:")
    for data in ("1", "1", "2"):
        await client.xadd(stream, {"data": data, "idempotency-key": "order-1"})
    await client.xadd(stream, {"data": '"text"'})
    await client.xadd(stream, {"data": "1", "idempotency-key": "k" * 600})
    for _ in range(50):
        await client.xadd(stream, {"data": "5"})
    async with consumer(redis_url, stream, engine) as running:
        await until(lambda: sum(running.counts.values()) == 55)
        assert running.counts == {"done": 52, "failed": 0, "dead": 3}
        assert len(await engine.jobs()) == 51
        assert (await client.xpending(stream, "g"))["pending"] == 0
        await engine.send_event("order-1", "paid", 2)
        assert await engine.job("order-1") == 3
    with pytest.raises(ConfigError, match="output="):
        consumer(redis_url, stream, ":memory:", output="out")


async def test_an_entry_that_is_delivered_again_has_the_same_job(redis_url, client, tmp_path):
    stream = uuid4().hex
    await client.xadd(stream, {"data": "1"}, id="7-1")
    for _ in range(2):
        async with consumer(redis_url, stream, tmp_path / "jobs.db") as running:
            await until(lambda running=running: running.counts["done"])
        await client.xgroup_setid(stream, "g", "0")
    async with DurableEngine(tmp_path / "jobs.db") as engine:
        (job,) = await engine.jobs()
    assert job.id == job_id_of("g", stream, "entry 7-1", 7)  # also after an upgrade


async def test_an_outage_of_the_store_is_no_attempt(redis_url, client, monkeypatch):
    async def fail(*_):
        await asyncio.sleep(0)
        raise StoreFailure("the disk is full")

    stream, engine = uuid4().hex, DurableEngine(":memory:")
    async with consumer(redis_url, stream, engine, max_attempts=1) as running:
        with monkeypatch.context() as patch:
            patch.setattr(store_connection, "UNAVAILABLE_S", 0.05)
            patch.setattr(type(engine._store), "commit", fail)
            await client.xadd(stream, {"data": "1"})
            await until(lambda: running._session.intake.in_backoff and not running.ready)
        await until(lambda: running.counts["done"])
        assert running.counts == {"done": 1, "failed": 0, "dead": 0}
        assert len(await engine.jobs()) == 1


async def test_a_stop_before_the_job_is_stored_leaves_the_entry_pending(
    redis_url, client, monkeypatch
):
    stream, engine = uuid4().hex, DurableEngine(":memory:")
    began = asyncio.Event()

    async def never(*_):
        began.set()
        await asyncio.Event().wait()

    monkeypatch.setattr(JobStore, "create", never)
    await client.xadd(stream, {"data": "1"})
    async with consumer(redis_url, stream, engine) as running:
        await began.wait()
        assert await running.drain(0.0) == 1
    assert (await client.xpending(stream, "g"))["pending"] == 1


async def test_groups_with_one_store_each_get_a_job_for_a_key(redis_url, client):
    stream, engine = uuid4().hex, DurableEngine(":memory:")
    bill = flow(flows.sleep(0) | flows.identity, name="bill", durable=True)
    for _ in range(2):
        await client.xadd(stream, {"data": "1", "idempotency-key": "order-1"})
    known = {"url": redis_url, "stream": stream, "group": "billing"}
    async with (
        consumer(redis_url, stream, engine) as shipping,
        RedisStreamConsumer(flow=bill, store=engine, **known) as billing,
    ):
        await until(lambda: shipping.counts["done"] == billing.counts["done"] == 2)
        assert [len(await engine.jobs(flow=name)) for name in ("bill", "ship")] == [1, 1]
