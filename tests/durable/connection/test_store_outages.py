"""Engines whose store is unreachable or unusable."""

from __future__ import annotations

import asyncio
import logging
import shutil

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, StoreUnavailable
from holon_actors.durable.claiming import fleet_watch
from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import keys
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import StoreFailure, Write
from tests.durable.kit import LEASE_S, simulated
from tests.support.services.postgres import PASSWORD
from tests.support.waiting import until


@flow
async def add(number: int) -> int:
    return number + 1


class Switched:
    """A store whose operations raise `error`, if it is set."""

    def __init__(self, store):
        self.store, self.name, self.close = store, store.name, store.close
        self.error = None

    async def read(self, ranges, counted=()):
        if self.error:
            raise self.error
        return await self.store.read(ranges, counted)

    async def commit(self, writes):
        if self.error:
            raise self.error
        return await self.store.commit(writes)


@pytest.mark.system
async def test_a_damaged_file_is_refused_without_retries(tmp_path, caplog):
    path = tmp_path / "store.db"
    async with DurableEngine(path, [add]) as engine:
        await engine.execute(add, 1)
    await until(lambda: not path.with_suffix(".db-wal").exists())
    content = await asyncio.to_thread(path.read_bytes)
    await asyncio.to_thread(path.write_bytes, content[:100] + b"\xab" * (len(content) - 100))
    with pytest.raises(ConfigError, match="damaged"):
        await DurableEngine(path, [add]).start()
    assert "retrying" not in caplog.text


@pytest.mark.system
async def test_after_a_shutdown_the_file_alone_has_every_job(tmp_path):
    for number in range(5):
        path, copy = tmp_path / f"{number}.db", tmp_path / f"copy-{number}.db"
        async with DurableEngine(path, [add]) as engine:
            await engine.execute(add, number, id="kept")
        await until(lambda path=path: not path.with_suffix(".db-wal").exists())
        await asyncio.to_thread(shutil.copy, path, copy)
        async with DurableEngine(copy) as restored:
            assert await restored.job("kept") == number + 1


@pytest.mark.services("postgres")
async def test_a_wrong_password_is_refused_without_retries(postgres_url, caplog):
    with pytest.raises(ConfigError, match="password") as refused:
        await DurableEngine(postgres_url.replace(PASSWORD, "s3cr3t"), [add]).start()
    assert "s3cr3t" not in str(refused.value) + caplog.text
    assert "retrying" not in caplog.text


@pytest.mark.parametrize("error", [StoreFailure("disk full"), ConfigError("read-only")])
@simulated
async def test_nobody_takes_over_for_one_lease_after_an_outage(world, error):
    job = world.step("job", seconds=45)
    stores = Switched(world.sim.store()), Switched(world.sim.store())
    async with DurableEngine(stores[0], [job]) as owner, DurableEngine(stores[1], [job]):
        running = await owner.submit(job, 1)
        await world.until_ran("job")
        stores[0].error = stores[1].error = error
        await asyncio.sleep(3 * LEASE_S)
        stores[1].error = None
        await asyncio.sleep(0.8 * LEASE_S)
        stores[0].error = None
        assert await running == 1
    assert world.runs == {"job": 1}


@simulated
async def test_on_postgres_an_engine_also_gets_one_attempt_to_connect(world, monkeypatch):
    monkeypatch.setattr(fleet_watch, "is_shared", lambda store: True)
    job = world.step("job", seconds=90)
    stores = Switched(world.sim.store()), Switched(world.sim.store())
    async with DurableEngine(stores[0], [job]) as owner, DurableEngine(stores[1], [job]):
        running = await owner.submit(job, 1)
        await world.until_ran("job")
        stores[0].error = stores[1].error = StoreFailure("no response")
        await asyncio.sleep(3 * LEASE_S)
        stores[1].error = None
        await asyncio.sleep(0.8 * LEASE_S + 10)
        stores[0].error = None
        assert await running == 1
    assert world.runs == {"job": 1}


@simulated
async def test_a_shutdown_during_an_outage_ends_and_leaves_no_task(world):
    job, store = world.step("job", seconds=2), Switched(world.sim.store())
    before = asyncio.all_tasks()
    async with asyncio.timeout(60), DurableEngine(store, [job]) as engine:
        running = await engine.submit(job, 1)
        await world.until_ran("job")
        store.error = StoreFailure("unreachable")
        with pytest.raises(StoreUnavailable, match="unreachable"):
            await engine.submit(job, 2)
    await asyncio.sleep(0.01)
    assert asyncio.all_tasks() <= before
    await world.start(job)
    assert await world.client.job(running.id) == 1


@simulated
async def test_a_submit_that_overlaps_a_shutdown_is_stored(world):
    store = Switched(world.sim.store())
    async with DurableEngine(store, [add]) as engine:
        store.error = StoreFailure("unreachable")
        submitted = asyncio.ensure_future(engine.submit("other", 1))
        await asyncio.sleep(0.1)
    store.error = None
    assert await world.status(await submitted) == "queued"


@simulated
async def test_an_engine_claims_a_waiting_job_again_that_was_taken_from_it(world):
    job = flow(flows.sleep(40) | add, name="job")
    node = await world.start(job)
    waiting = await world.client.submit("job", 1)
    await world.until(waiting, "waiting")
    await world.start(add)
    world.sim.pause(node)
    await asyncio.sleep(LEASE_S + 2)
    assert (await world.client.describe(waiting.id)).engine is None
    world.sim.resume(node)
    await asyncio.sleep(2)
    assert (await world.client.describe(waiting.id)).engine is not None
    assert await waiting == 2


@simulated
async def test_an_engine_whose_lease_has_expired_names_its_steps_and_what_to_set(
    world, monkeypatch
):
    lines, logger = [], logging.getLogger("holon_actors.durable")
    monkeypatch.setattr(logger, "warning", lambda text, *args: lines.append(text % args))
    earlier, slow = world.step("earlier"), world.step("slow", seconds=8)
    node = await world.start(flow(earlier | slow, name="job"))
    await world.start(add)
    job = await world.client.submit("job", 1)
    await asyncio.sleep(5)
    world.sim.pause(node)
    await asyncio.sleep(LEASE_S + 2)
    world.sim.resume(node)
    assert await job == 1
    (line,) = (each for each in lines if "had expired" in each)
    assert "(lease: 10 s)" in line
    assert line.endswith("\"process\", or set a longer `lease`. Steps at that time: 'slow'")


@simulated
async def test_an_engine_that_has_lost_its_lease_stops_the_steps_of_jobs_taken_from_it(world):
    running = []

    @flow
    async def job() -> None:
        running.append(True)
        try:
            await asyncio.sleep(600)
        finally:
            running.pop()

    node = await world.start(job)
    await world.client.submit(job)
    await asyncio.sleep(1)
    await world.start(job)
    world.sim.pause(node)
    await asyncio.sleep(LEASE_S + 2)
    assert len(running) == 2
    world.sim.resume(node)
    await asyncio.sleep(1)
    assert len(running) == 1


@simulated
async def test_an_engine_that_starts_right_after_an_outage_takes_over_nothing(world):
    job, store = world.step("job", seconds=45), Switched(world.sim.store())
    async with DurableEngine(store, [job]) as owner:
        running = await owner.submit(job, 1)
        await world.until_ran("job")
        store.error = StoreFailure("unreachable")
        await asyncio.sleep(3 * LEASE_S)
        await world.start(job)
        store.error = None
        assert await running == 1
    assert world.runs == {"job": 1}


@pytest.mark.parametrize("delay", [0, 0.001])
async def test_a_job_with_a_damaged_row_is_logged_once_and_stops_no_other(caplog, delay):
    store = store_at(":memory:")
    engine = DurableEngine(store, [add], max_concurrency=1)
    await engine.submit("add", 1, id="damaged", delay=delay)
    ((row,),) = (await store.read([keys.only(keys.head("damaged"))])).rows
    await store.commit([Write(row.key, row.stamp, 1, b"\xc1")])
    other = await engine.submit("add", 2, delay=delay)
    async with engine:
        assert await other == 3
    assert caplog.text.count("job 'damaged' is skipped") == 1
