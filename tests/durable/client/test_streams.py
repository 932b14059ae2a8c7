"""What the readers of a job's output get, and what they cost."""

import asyncio
import threading

import pytest

from holon_actors import blocking, flow, flows, needs
from holon_actors.durable import ConfigError, DurableEngine, JobNotFound, StoreUnavailable
from holon_actors.durable.client import StreamPosition
from holon_actors.persistence.rows import keys, output_rows
from holon_actors.storage.store import Write
from holon_actors.testing.delays import Exponential
from holon_actors.testing.profiles import StoreProfile
from tests.durable.kit import durable, simulated


@flow
async def count(values):
    for at in range(1, values + 1):
        flows.emit(at)
    flows.set_progress(values)


@flow
async def tick(values):
    for at in range(1, values + 1):
        flows.emit(at)
        await asyncio.sleep(0.2)


@flow(durable=True)
async def wait():
    flows.emit("waiting")
    flows.emit(await flows.wait_for_event("go"))


async def values_of(job, after=None):
    return [each.value async for each in job.stream(after)]


class CountingStore:
    """Counts the reads of a client, and the rows that they return."""

    def __init__(self, store):
        self.name, self.commit, self.close = store.name, store.commit, store.close
        self.reads = self.rows = 0
        self._store = store

    async def read(self, ranges, counted=()):
        self.reads += 1
        snapshot = await self._store.read(ranges, counted)
        self.rows += sum(map(len, snapshot.rows))
        return snapshot


@pytest.mark.slow
@simulated
async def test_a_reader_starts_behind_any_id(world):
    await world.start(count)
    job = await world.client.submit("count", 2_500)
    for after in (None, 0, 1, 950, 2_499, 2_500, 10**30):
        assert await values_of(job, after) == [*range((after or 0) + 1, 2_501)]


@pytest.mark.parametrize("after", [-1, "3", 1.0, True])
def test_an_invalid_id_is_rejected_at_once(after):
    with pytest.raises(ConfigError, match=r"stream\(after"):
        DurableEngine(":memory:").job("a").stream(after)
    with pytest.raises(ConfigError, match=r"stream\(after"):
        blocking.DurableEngine(":memory:").job("a").stream(after)


@simulated
async def test_a_reader_waits_for_a_job_that_is_queued_or_waits_for_long(world):
    job = await world.client.submit("wait")
    reader = asyncio.create_task(values_of(job))
    await asyncio.sleep(100)
    await world.start(wait)
    await asyncio.sleep(2_000)
    await world.client.send_event(job.id, "go", "done")
    assert await reader == ["waiting", "done"]


@simulated
async def test_a_reader_that_returns_while_others_are_idle_gets_what_it_has_missed(world):
    await world.start(wait)
    jobs = [await world.client.submit("wait") for _ in range(2)]
    idle, returning = asyncio.create_task(values_of(jobs[0])), jobs[1].stream()
    await anext(returning)
    await world.client.send_event(jobs[1].id, "go", "missed")
    await asyncio.sleep(100)
    async with asyncio.timeout(0.5):
        assert (await anext(returning)).value == "missed"
    idle.cancel()


@simulated
async def test_an_unknown_job_is_an_error(world):
    with pytest.raises(JobNotFound, match="never submitted"):
        await values_of(world.client.job("unknown"))


@pytest.mark.slow
@pytest.mark.parametrize("is_reused", [False, True])
@simulated
async def test_a_reader_of_a_deleted_job_gets_an_error_and_nothing_of_the_next_job(
    world, is_reused
):
    await world.start(count, tick)
    job = await world.client.submit("tick", 150, id="a")
    reader = job.stream()
    await anext(reader)
    await job
    await world.client.delete("a")
    assert not any(key.startswith(keys.job("a")) for key in world.sim.store().table.rows)
    if is_reused:
        await world.client.execute("count", 3, id="a")
        assert await values_of(job) == [1, 2, 3]
    with pytest.raises(JobNotFound, match="was deleted while"):
        await anext(reader)


@pytest.mark.slow
@simulated
async def test_an_expired_job_leaves_no_output(world):
    await world.start(tick, retention=10)
    await world.client.execute("tick", 150)
    await asyncio.sleep(15)
    assert not any(key.startswith(b"j") for key in world.sim.store().table.rows)


@simulated
async def test_an_outage_delays_a_reader_that_has_started_and_fails_a_new_one(world):
    await world.start(tick)
    job = await world.client.submit("tick", 20)
    reader = asyncio.create_task(values_of(job))
    await asyncio.sleep(1)
    world.sim.store().profile = StoreProfile(loss=1.0)
    with pytest.raises(StoreUnavailable):
        await values_of(job)
    await asyncio.sleep(20)
    world.sim.store().profile = StoreProfile()
    assert await reader == [*range(1, 21)]


@simulated
async def test_missing_output_is_an_error_for_the_readers_of_that_job_only(world):
    await world.start(count)
    damaged, sound = [await world.client.submit("count", 3) for _ in range(2)]
    await damaged
    store = world.sim.store()
    ((row,),) = (await store.read([output_rows.chunks_after(damaged.id, 0, 1)])).rows
    await store.commit([Write(row.key, row.stamp, 1, None)])
    found = await asyncio.gather(values_of(damaged), values_of(sound), return_exceptions=True)
    assert "lacks output" in str(found[0])
    assert found[1] == [1, 2, 3]


@simulated
async def test_updates_have_the_output_the_changes_of_progress_and_finally_the_status(world):
    @flow
    async def job():
        for progress in (0, 0, None):
            await asyncio.sleep(1)
            flows.set_progress(progress)
        await asyncio.sleep(1)
        flows.emit({1, 2})

    await world.start(job)
    handle = await world.client.submit("job")
    updates = [each async for each in world.client._jobs.streams.follow(handle.id)]
    assert [([each.value for each in outputs], *rest) for outputs, *rest in updates] == [
        ([], False, None, None),
        ([], True, 0, None),
        ([], True, None, None),
        ([[1, 2]], False, None, "done"),
    ]


@simulated
async def test_a_wait_for_an_update_can_be_cancelled_without_a_loss(world):
    await world.start(tick)
    position, found = StreamPosition((await world.client.submit("tick", 30)).id), []
    world.sim.store().profile = StoreProfile(delay=Exponential(0.03))
    while not position.is_finished:
        try:
            async with asyncio.timeout(0.15):
                found += (await world.client._jobs.streams.next_update(position)).outputs
        except TimeoutError:
            continue
    assert [each.value for each in found] == [*range(1, 31)]


@pytest.mark.slow
@simulated
async def test_a_page_has_the_first_or_the_last_values(world):
    await world.start(count)
    job = await world.client.submit("count", 5_000)
    await job
    streams = world.client._jobs.streams
    assert [each.id for each in await streams.page(job.id, 10, 3_000)] == [*range(11, 3_011)]
    assert [each.id for each in await streams.last(job.id, 3)] == [4_998, 4_999, 5_000]
    assert len(await streams.last(job.id, 10_000)) == 5_000


@pytest.mark.slow
@pytest.mark.parametrize("jobs", [1, 1_000])
@simulated
async def test_1000_idle_readers_cause_no_more_queries_than_ten(world, jobs):
    ids = [each.id for each in await world.client.submit_many("absent", range(jobs))]

    async def reads_of(readers):
        store = CountingStore(world.sim.store())  # the simulation does not skip its polls
        client = DurableEngine(store)
        tasks = [asyncio.create_task(values_of(client.job(ids[at % jobs]))) for at in readers]
        await asyncio.sleep(2)
        before = store.reads
        await asyncio.sleep(2)
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        reads = store.reads - before
        await asyncio.sleep(2)
        assert store.reads == before + reads, "it polls without a reader"
        return reads

    assert 0 < await reads_of(range(1_000)) <= await reads_of(range(10)) <= 10


@pytest.mark.slow
@simulated
async def test_live_readers_of_one_job_share_their_reads(world):
    await world.start(tick)

    async def reads_of(readers):
        store = CountingStore(world.sim.store())
        job = await DurableEngine(store).submit("tick", 10)
        await asyncio.gather(*(values_of(job) for _ in range(readers)))
        return store.reads

    assert await reads_of(200) <= 2 * await reads_of(1)


@simulated
async def test_a_slow_reader_holds_up_neither_the_job_nor_others_and_has_read_one_page(world):
    @flow
    async def job():
        for _ in range(100):
            flows.emit(b"x" * 60_000)
            await asyncio.sleep(0.01)

    await world.start(job)
    store = CountingStore(world.sim.store())
    handle = await DurableEngine(store).submit("job")
    slow = handle.stream()
    await anext(slow)
    rows = store.rows
    assert len(await values_of(world.client.job(handle.id))) == 100
    assert store.rows == rows < 20
    assert len([each async for each in slow]) == 99


@simulated
async def test_a_step_that_reads_another_job_leaves_it_its_slot(world):
    @flow
    async def relay(*, engine: DurableEngine = needs(DurableEngine)):
        async for each in (await engine.submit(tick, 3)).stream():
            flows.emit(-each.value)

    await world.start(relay, tick, max_concurrency=1)
    assert await values_of(await world.client.submit("relay")) == [-1, -2, -3]


@simulated
async def test_a_stream_stays_open_while_a_child_is_paused(world):
    @flow(durable=True)
    async def stuck():
        await asyncio.to_thread(print)

    @durable
    async def job():
        await flows.child(stuck)()

    await world.start(job, stuck)
    with pytest.raises(TimeoutError):
        await asyncio.wait_for(values_of(await world.client.submit("job")), 10)


@pytest.mark.system
def test_a_blocking_reader_continues_after_its_engine_has_shut_down(store_url):
    with blocking.DurableEngine(store_url, [wait]) as engine:
        job = engine.submit(wait)
        reader = job.stream()
        assert next(reader).value == "waiting"
        rest = []
        thread = threading.Thread(target=lambda: rest.extend(reader), daemon=True)
        thread.start()
    with blocking.DurableEngine(store_url, [wait]) as second:
        second.send_event(job.id, "go", "done")
        thread.join()
        assert [each.value for each in rest] == ["done"]
        assert [each.id for each in second.job(job.id).stream(after=1)] == [2]
    assert job.status == "done"
    engine.shutdown()
