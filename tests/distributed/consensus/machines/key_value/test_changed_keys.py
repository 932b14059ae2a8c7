"""Watches and lock waiters are not affected by changes that do not concern them."""

from __future__ import annotations

import asyncio
import random

import pytest

from holon_actors.distributed.consensus import NotYet, RaftSettings
from holon_actors.distributed.consensus.machines.key_value import (
    AcquireLock,
    Compacted,
    GetEvents,
    GetTicket,
    GrantLease,
    KeyValue,
    Put,
    RevokeLease,
    Transaction,
    history,
)
from holon_actors.testing import Simulation
from tests.distributed.consensus.kit import SimGroup
from tests.support.soak import runs


@pytest.fixture
def small_index(monkeypatch):
    for name, size in {"_BLOCK_BYTES": 500, "_COUNTED_MAX": 1_000, "_BYTES_MAX": 10_000}.items():
        monkeypatch.setattr(history, name, size)


def on_a_group(scenario, names="a", **limits):
    queries = []

    class Counting(KeyValue):
        def query(self, request):
            queries.append(request)
            return super().query(request)

        wait_topic = KeyValue().wait_topic  # a subclass with its own `query` has no topics

    async def run(sim):
        group = SimGroup(sim, names, lambda: Counting(**limits), RaftSettings())
        async with asyncio.timeout(50.0), group.client() as client:
            await scenario(KeyValue.client(client, timeout=100.0), group, queries)

    Simulation(1).run(run)


@pytest.mark.slow
def test_a_write_repeats_only_the_watches_of_its_key():
    async def scenario(kv, _, queries):
        watches = [asyncio.ensure_future(anext(kv.watch(f"t/{n}"))) for n in range(200)]
        await asyncio.sleep(5.0)
        queries.clear()
        for number in range(150):
            await kv.put("t/", number)
        await kv.put("t/17", 1)
        assert (await watches[1]).key == (await watches[17]).key == "t/17"
        assert sorted(query.prefix for query in queries) == ["t/1", "t/17"]
        for watch in watches:
            watch.cancel()

    on_a_group(scenario)


def test_only_the_waiter_that_gets_a_lock_or_loses_its_lease_is_repeated():
    async def scenario(kv, _, queries):
        waits = {}
        for _ in range(25):
            lease = await kv.propose(GrantLease(600.0))
            await kv.propose(AcquireLock("door", lease))
            waits[lease] = asyncio.create_task(kv.read(GetTicket("door", lease, wait=True)))
        await asyncio.sleep(1.0)
        queries.clear()
        await kv.propose(RevokeLease(23))
        await kv.propose(RevokeLease(1))
        assert (await waits[23], await waits[2]) == (None, 2)
        assert [query.lease for query in queries] == [23, 2]
        for wait in waits.values():
            wait.cancel()

    on_a_group(scenario)


@pytest.mark.slow
def test_a_watch_outlasts_many_writes_a_bulk_expiry_and_a_failover(small_index):
    async def scenario(kv, group, _):
        watch = asyncio.ensure_future(anext(kv.watch("m", after=0)))
        lease = await kv.propose(GrantLease(20.0))
        for number in range(150):
            revision = await kv.put(f"{'az'[number % 2]}{number}", 1, lease=lease)
        with pytest.raises(Compacted):
            await anext(kv.watch("a", after=revision))
        group.sim.crash(group.leader)
        await kv.put("m", 1)
        assert (await watch).revision == revision + 2

    on_a_group(scenario, "abc", history_max=10)


@pytest.mark.parametrize("seed", range(runs(100, quick=6)))
def test_a_watch_gets_all_its_changes_or_learns_that_some_are_lost(small_index, seed):
    rng, changes = random.Random(seed), []
    kv = KeyValue(history_max=(3, 40, 200)[seed % 3])
    for revision in range(1, 300):
        keys = [str(key) for key in rng.sample(range(300), rng.choice([1, 1, 1, 12]))]
        kv.apply(Transaction([], [Put(key, 1) for key in keys]))
        changes += [(revision, key) for key in keys]
        if rng.random() < 0.02:
            kv.restore(kv.snapshot())
        prefix, after = str(rng.randrange(40)), max(0, revision - rng.randrange(40))
        expected = [(at, key) for at, key in changes if at > after and key.startswith(prefix)]
        try:
            page = kv.query(GetEvents(prefix, after, wait=True))
        except NotYet:
            assert not expected
        else:
            found = [(event.revision, event.key) for event in page.events]
            assert found == ([] if after < page.forgotten else expected)
