"""An engine that makes no progress logs why, and is not ready."""

import asyncio

import pytest

from holon_actors import flow
from holon_actors.durable import DurableEngine
from holon_actors.durable.client import StagedCalls
from holon_actors.persistence.rows import keys, staged_rows
from holon_actors.storage.memory_store import MemoryStore
from holon_actors.storage.store import ABSENT, Range, Write
from tests.support.virtual_time import run_virtual


@flow
async def add(number: int) -> int:
    return number + 1


class FaultyStore:
    """A store with one `fault`, which raises no error."""

    name = "faulty"

    def __init__(self):
        loop = asyncio.get_running_loop()
        self.primary = self.replica = MemoryStore(lambda: 1e9 + loop.time())
        self.close = self.primary.close
        self.fault = None
        self.repaired = asyncio.Event()
        self.orphan_searches = 0

    async def read(self, ranges, counted=()):
        self.orphan_searches += any(each.start == keys.OWNED for each in ranges)
        if self.fault == "read":
            await self.repaired.wait()
        return await (self.replica if self.fault == "stale" else self.primary).read(ranges, counted)

    async def commit(self, writes):
        if self.fault == ("lease" if writes[0].key.startswith(keys.LEASES) else "commit"):
            await self.repaired.wait()
        return await self.primary.commit(writes)

    async def copy_to_replica(self):
        loop = asyncio.get_running_loop()
        self.replica = MemoryStore(lambda: 1e9 + loop.time())
        (rows,) = (await self.primary.read([Range(b"", b"\xff")])).rows
        await self.replica.commit([Write(row.key, ABSENT, row.stamp, row.value) for row in rows])


@pytest.mark.parametrize(
    ("fault", "reason"),
    [
        ("read", "no poll"),
        ("commit", "no commit"),
        ("lease", "could not renew"),
        ("stale", "own writes"),
        ("staged", "calls from transactions"),
    ],
)
def test_a_silent_fault_is_reported_after_30_seconds_until_it_is_over(
    fault, reason, caplog, monkeypatch
):
    async def apply_nothing(_, rows):
        await asyncio.sleep(0.5)
        return True

    async def scenario():
        store = FaultyStore()
        call = Write(staged_rows.CALLS + b"1", ABSENT, 1, b"call")
        async with DurableEngine(store, [add]) as engine:
            connection = engine._runner.connection
            await store.copy_to_replica()
            store.fault = fault
            written = connection.write(call if fault == "staged" else call._replace(key=b"~"))
            await asyncio.sleep(29)
            assert connection.failure is None
            await asyncio.sleep(6)
            assert reason in connection.failure
            assert reason in caplog.text

            store.fault = None
            store.repaired.set()
            await written
            await store.commit([Write(call.key, 1, 2, None)])
            await asyncio.sleep(5)
            assert connection.failure is None
            assert await engine.execute(add, 1) == 2

    monkeypatch.setattr(StagedCalls, "apply", apply_nothing)
    run_virtual(scenario())


def test_an_idle_engine_on_postgresql_seldom_searches_for_orphans():
    async def scenario():
        store = FaultyStore()
        store.shared_table = None
        async with DurableEngine(store, [add]):
            await asyncio.sleep(5)
            store.orphan_searches = 0
            await asyncio.sleep(30)
            assert store.orphan_searches == 3

    run_virtual(scenario())
