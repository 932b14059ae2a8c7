"""Large stores, jobs and backlogs. What an engine reads and writes is counted, not timed."""

# ruff: noqa: ASYNC110  # the time is virtual

from __future__ import annotations

import asyncio
import gc
from collections import Counter

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.durable.host.job_run import JobRun
from holon_actors.persistence.codec import values
from holon_actors.persistence.submits.new_jobs import new_job
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import Range
from tests.durable.kit import durable, simulated
from tests.support.soak import SOAK

EVERYTHING = Range(b"", b"\xff")


def size(full, *, quick):
    return full if SOAK else quick


class Counted:
    """A store that counts its commits, and the rows that are read."""

    def __init__(self, store):
        self.store, self.name, self.close = store, store.name, store.close
        self.counts = Counter()

    async def read(self, ranges, counted=()):
        snapshot = await self.store.read(ranges, counted)
        self.counts["rows"] += sum(map(len, snapshot.rows))
        self.counts["reads"] += 1
        return snapshot

    async def commit(self, writes):
        self.counts["commits"] += 1
        return await self.store.commit(writes)

    async def during(self, work):
        before = self.counts.copy()
        await work
        return self.counts - before


async def fill(store, count, *, first=0, delay_s=0.0, retention_s=None):
    """Store jobs of the flow "job" with one time. With `retention_s`, they have finished."""
    now = (await store.read([])).now
    for start in range(first, first + count, 1_000):
        writes = []
        for number in range(start, min(start + 1_000, first + count)):
            job = new_job(f"{number:08}", number.to_bytes(16), "job", number)
            job.schedule(now, delay_s=delay_s)
            if retention_s is not None:
                job.finish("done", values.dump(number), now, retention_s)
            writes.append(job.write(1))
        assert all(await store.commit(writes))


async def row_count(store):
    return (await store.read([], [EVERYTHING])).counts[0]


@flow
async def add(number: int) -> int:
    return number + 1


@durable
async def ten_steps(number: int) -> int:
    for _ in range(10):
        number = await add(number)
    return number


@simulated
async def test_an_idle_engine_reads_a_few_times_a_second_however_many_jobs_sleep(world):
    store = Counted(world.sim.store())
    async with DurableEngine(store, [ten_steps]) as engine:
        empty = await store.during(asyncio.sleep(5))
        await fill(store, size(100_000, quick=500), delay_s=3600)
        full = await store.during(asyncio.sleep(5))
        assert not engine._runner.runs
    assert full["rows"] <= empty["rows"] + 5
    assert full["reads"] <= 5 * 12
    assert full["commits"] <= 3


@simulated
async def test_jobs_that_sleep_for_long_leave_the_memory(world):
    await world.start(flow(flows.sleep(600) | add, name="job"))
    before = sum(type(each) is JobRun for each in gc.get_objects()) if SOAK else 0
    jobs = await asyncio.gather(*(world.client.submit("job", n) for n in range(30)))
    await asyncio.sleep(5)
    assert {await world.status(job) for job in jobs} == {"waiting"}
    assert not world.engines["node-0"]._runner.runs
    if SOAK:
        gc.collect()
        assert sum(type(each) is JobRun for each in gc.get_objects()) <= before


@pytest.mark.slow
async def test_jobs_that_wake_together_are_claimed_only_for_free_slots(tmp_path):
    store, count = Counted(store_at(tmp_path / "store.db")), size(100_000, quick=300)
    ran, in_memory, finished = [], [], asyncio.Event()

    @flow(name="job")
    async def job(number: int) -> None:
        ran.append(number)
        in_memory.append(len(engine._runner.runs))
        if len(ran) == count:
            finished.set()

    await fill(store, count, delay_s=0.01)
    most = size(200, quick=20)
    engine = DurableEngine(store, [job], max_concurrency=most)
    async with engine:
        await finished.wait()
    assert sorted(ran) == [*range(count)]
    assert max(in_memory) <= 3 * most  # including those whose last write is in flight
    assert store.counts["rows"] <= 15 * count


@simulated
async def test_a_job_and_a_page_read_as_many_rows_with_many_finished_jobs_as_with_few(world):
    store, costs = Counted(world.sim.store()), []
    client = DurableEngine(store)
    for first, count in ((0, 50), (50, size(100_000, quick=500))):
        await fill(store, count, first=first, retention_s=3600)
        page = await store.during(client.jobs(20, status="done"))
        async with DurableEngine(store, [ten_steps]) as engine:
            costs.append((page["rows"], (await store.during(engine.execute(ten_steps, 0)))["rows"]))
    (page_few, job_few), (page_many, job_many) = costs
    assert page_many == page_few
    assert job_many <= job_few + 10


@simulated
async def test_a_step_costs_one_commit_which_concurrent_jobs_share(world):
    store = Counted(world.sim.store())
    async with DurableEngine(store, [ten_steps], lease="1h") as engine:
        assert (await store.during(engine.execute(ten_steps, 0)))["commits"] <= 12
        jobs = asyncio.gather(*(engine.execute(ten_steps, 0) for _ in range(16)))
        assert (await store.during(jobs))["commits"] <= 40


@simulated
async def test_retention_deletes_every_row_of_finished_jobs(world):
    store = world.sim.store()

    @durable
    async def parent(number: int) -> int:
        await flows.wait_for_event("go")
        return await flows.child(add)(number)

    await world.start(parent, add, retention=5)
    before = await row_count(store)
    await fill(store, 450, retention_s=5)
    job = await world.client.submit("job", 1)
    for key in ("a", "b"):
        await world.client.send_event(job.id, "go", key=key)
    assert await job == 2
    await asyncio.sleep(15)
    assert await row_count(store) == before


@pytest.mark.parametrize("as_children", [False, True])
async def test_a_map_over_many_items_finishes(tmp_path, as_children):
    count = size(2_000, quick=40) if as_children else size(10_000, quick=200)
    job = flow(flows.map(flows.child(add) if as_children else add, concurrency=count), name="job")
    store = Counted(store_at(tmp_path / "store.db"))
    async with DurableEngine(store, [job, add]) as engine:
        assert await engine.execute(job, [*range(count)]) == [*range(1, count + 1)]
    assert store.counts["commits"] <= count


@pytest.mark.skipif(not SOAK, reason="takes seconds")
async def test_values_of_almost_16_mb_survive_a_restart(store_url):
    @flow
    async def reverse(data: bytes) -> bytes:
        return data[::-1]

    job = flow(reverse | flows.sleep(2) | reverse, name="job")
    data = bytes(range(256)) * 62_000
    async with DurableEngine(store_url, [job]) as engine:
        submitted = await engine.submit(job, data)
        while (await engine.describe(submitted.id)).info.status not in ("waiting", "done"):
            await asyncio.sleep(0.01)
    async with DurableEngine(store_url, [job]) as engine:
        assert await engine.job(submitted.id) == data


@pytest.mark.slow
@simulated
async def test_engines_share_a_backlog_evenly_and_by_priority(world):
    ran = []

    def job_on(node):
        async def run(number: int) -> None:
            ran.append((node, number))
            await asyncio.sleep(1)

        return flow(run, name="job")

    submit = world.client.submit
    jobs = await asyncio.gather(*(submit("job", n, priority=n % 2) for n in range(60)))
    await asyncio.gather(*(world.start(job_on(node), max_concurrency=2) for node in range(3)))
    await asyncio.gather(*jobs)
    assert min(Counter(node for node, _ in ran)[node] for node in range(3)) >= 16
    assert all(number % 2 for _, number in ran[:25])


@pytest.mark.slow
@pytest.mark.parametrize("limit", ["global_concurrency", "rate_limit"])
@simulated
async def test_jobs_behind_a_limit_neither_fill_an_engine_nor_delay_other_flows(world, limit):
    if limit == "global_concurrency":
        slow = world.step("slow", seconds=10, global_concurrency=1)
    else:
        slow = flows.rate_limit(world.step("slow"), "1/10s")
    node = await world.start(flow(slow | add, name="job"), add, max_concurrency=4)
    await asyncio.gather(*(world.client.submit("job", n) for n in range(60)))
    await asyncio.sleep(3)
    async with asyncio.timeout(2):
        assert await world.client.execute("add", 1) == 2
    assert len(world.engines[node]._runner.runs) <= 10
    await world.until_ran("slow", 3)


@pytest.mark.slow
async def test_the_rows_that_a_claim_reads_do_not_depend_on_the_number_of_keys():
    async def rows_per_job(keys):
        store, runs = Counted(store_at(":memory:")), asyncio.Queue()
        client = DurableEngine(store)
        await asyncio.gather(*(client.submit("job", at, key=str(at % keys)) for at in range(1_000)))
        job = flow(runs.put, name="job")

        async def run(number):
            for _ in range(number):
                await runs.get()

        async with DurableEngine(store, [job], max_concurrency=20):
            await run(300)
            return (await store.during(run(300 + runs.qsize())))["rows"] / 300

    assert await rows_per_job(1_000) < 2 * await rows_per_job(10)


@simulated
async def test_jobs_that_are_claimed_together_share_their_reads(world):
    store = Counted(world.sim.store())
    await fill(store, 200)
    async with DurableEngine(store, [world.step("job")], lease="1h"):
        await world.until_ran("job", 200)
    assert store.counts["reads"] < 100
