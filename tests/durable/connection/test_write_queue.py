"""No single write holds up the others."""

from __future__ import annotations

import asyncio
import random
from functools import partial

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.durable.claiming import Fleet, delete_expired
from holon_actors.durable.client import Unreadable
from holon_actors.errors import ConfigError
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import keys
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import ABSENT, Range, StoreFailure, Write
from tests.durable.kit import LEASE_S, durable, simulated

EVERYTHING = Range(b"", b"\xff")
ALONE = Fleet("engine", lambda: 0.0, is_search_costly=False)


class Hooked:
    """A store that awaits `before` with the writes of each commit."""

    def __init__(self, store, before):
        self.store = store
        self.name = store.name
        self.read = store.read
        self.close = store.close
        self.before = before

    async def commit(self, writes):
        await self.before(writes)
        return await self.store.commit(writes)


def creation(key, value=b""):
    return Write(key, ABSENT, 1, value)


@simulated
async def test_a_batch_that_is_too_large_for_the_store_is_split(world):
    async def at_most_seven(writes):
        if len(writes) > 7:
            raise StoreFailure("timeout")

    connection = StoreConnection(Hooked(world.sim.store(), at_most_seven))
    assert all(await asyncio.gather(*(connection.write(creation(bytes([n]))) for n in range(200))))


@simulated
async def test_a_write_that_always_fails_holds_up_only_the_later_ones_of_its_key(world):
    async def reject_bad(writes):
        if any(write.value == b"bad" for write in writes):
            await asyncio.sleep(5)
            raise StoreFailure("timeout")

    store = Hooked(world.sim.store(), reject_bad)
    connection = StoreConnection(store)
    bad = connection.write(creation(b"key", b"bad"))
    follower = connection.write(Write(b"key", 1, 2, b"next"))
    assert all(await asyncio.gather(*(connection.write(creation(bytes([n]))) for n in range(20))))
    started = connection.local_time()
    for number in range(20, 60):
        assert await connection.write(creation(bytes([number])))
    assert connection.local_time() - started < 20
    assert not bad.done()
    assert not follower.done()
    store.before = lambda writes: asyncio.sleep(0)
    assert await asyncio.gather(bad, follower) == [True, True]


@pytest.mark.parametrize("seed", range(5))
@simulated
async def test_the_writes_of_a_key_keep_their_order_through_failures(world, seed):
    rng = random.Random(seed)

    async def fail_often(writes):
        if rng.random() < 0.5:
            raise StoreFailure("timeout")

    connection = StoreConnection(Hooked(world.sim.store(), fail_often))
    versions = dict.fromkeys([b"a", b"b", b"c", b"d", b"e"], ABSENT)
    applied = []
    for version in range(1, 100):
        key = rng.choice([*versions])
        value = bytes(rng.choice([1, 3 << 20]))
        applied.append(connection.write(Write(key, versions[key], version, value)))
        versions[key] = version
    assert all(await asyncio.gather(*applied))


@simulated
async def test_a_small_write_passes_large_ones(world):
    connection = StoreConnection(world.sim.store())
    value = bytes(2 << 20)
    large = [connection.write(creation(bytes([n]), value)) for n in range(50)]
    assert await connection.write(creation(b"small"))
    assert sum(each.done() for each in large) <= 2
    assert all(await asyncio.gather(*large))


@pytest.mark.slow
@simulated
async def test_an_engine_keeps_its_lease_behind_a_slow_commit(world):
    async def slow_results(writes):
        if any(len(value) > 1_000 for write in writes for _, value in write.puts):
            await asyncio.sleep(3 * LEASE_S)

    job = world.step("job", lambda _: bytes(2_000), seconds=1)
    async with DurableEngine(Hooked(world.sim.store(), slow_results), [job]) as owner:
        running = await owner.submit(job, 1)
        await world.start(job)
        await running
    assert world.runs == {"job": 1}


# --- retention ---


@flow
async def page(number: int) -> bytes:
    return bytes(600 * (number % 2))


@durable
async def long_job(pages: int) -> None:
    for number in range(pages):
        await page(number)
    await flows.wait_for_event("last")
    raise ValueError("failed")


async def store_a_failed_job(store, pages=250, events=150):
    async with DurableEngine(store, [long_job], retention=0.001) as engine:
        (retention,) = (each for each in engine._runner.periodic_tasks if each.name == "retention")
        retention.work = partial(asyncio.sleep, 0, 3600.0)
        job = await engine.submit(long_job, pages, id="long")
        await asyncio.gather(*(engine.send_event("long", "x", key=str(n)) for n in range(events)))
        await engine.send_event("long", "last", key="last")
        with pytest.raises(ValueError, match="failed"):
            await job


async def job_rows(store):
    (rows,) = (await store.read([EVERYTHING])).rows
    return [row for row in rows if not row.key.startswith((keys.TIMERS, keys.DECLARED_FLOWS))]


@pytest.mark.system
async def test_a_large_job_is_deleted_in_small_commits(store_url):
    store = store_at(store_url)
    await store_a_failed_job(store, pages=120, events=110)
    sizes = []

    async def measure(writes):
        for write in writes:
            counts = (await store.read([], [Range(*each) for each in write.clears])).counts
            sizes.append(sum(counts))

    connection = StoreConnection(Hooked(store, measure))
    while await job_rows(store):
        await delete_expired(connection, Unreadable(), ALONE)
    store.close()
    assert 100 <= max(sizes) <= 200


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("commits", [1, 2, 3, 4])
@simulated
async def test_a_half_deleted_job_is_not_listed_or_resumed_and_goes_after_a_crash(world, commits):
    store = world.sim.store()
    await store_a_failed_job(store)
    crashed = asyncio.Event()
    seen = []

    async def crash(writes):
        seen.append(writes)
        if len(seen) > commits:
            crashed.set()
            await asyncio.Event().wait()

    connection = StoreConnection(Hooked(store, crash))
    await asyncio.sleep(1)
    await connection.read([])
    deleting = asyncio.create_task(delete_expired(connection, Unreadable(), ALONE))
    await crashed.wait()
    deleting.cancel()
    connection.close()

    assert await world.client.jobs() == []
    with pytest.raises((ConfigError, LookupError)):
        await world.client.resume("long", force=True)
    node = await world.start(page)
    await asyncio.sleep(5)
    await world.stop(node)
    assert await job_rows(store) == []


async def test_each_callback_of_a_commit_runs_once_even_if_an_earlier_one_raises():
    reported = []
    asyncio.get_running_loop().set_exception_handler(lambda _, event: reported.append(event))
    results = asyncio.Queue()

    def note(name, applied):
        results.put_nowait((name, "cancelled" if applied.cancelled() else applied.result()))
        if name == "first":
            raise ValueError(name)

    connection = StoreConnection(store_at(":memory:"))
    connection.write(creation(b"a"), partial(note, "first"))
    connection.write(Write(b"b", 7, 8, b""), partial(note, "rejected"))
    connection.write(creation(b"c"), partial(note, "given up")).cancel()
    connection.write(creation(b"d"), partial(note, "last"))

    outcomes = dict([await results.get() for _ in range(4)])
    assert outcomes == {"first": True, "rejected": False, "given up": "cancelled", "last": True}
    assert await connection.write(creation(b"e"))
    assert results.empty()
    assert [type(event["exception"]) for event in reported] == [ValueError]
