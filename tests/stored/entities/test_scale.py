"""Many entities. What a host reads and writes is counted, not timed."""

from __future__ import annotations

import asyncio
import gc
import weakref

import pytest

from holon_actors.durable import DurableEngine
from holon_actors.persistence.rows.entity_layouts import EntityHead, Name
from holon_actors.storage.store import ABSENT, Write
from holon_actors.stored.states.class_codecs import make_codec
from tests.durable.bank import Account, Balance, Deposit, Read, action, log_of
from tests.durable.kit import active_keys, simulated
from tests.durable.test_scale import Counted, size
from tests.support.waiting import until


async def fill(store, first, last):
    """Store accounts that have 1 each, and whose keys are numbers."""
    state = make_codec(Account).dump(Balance(1), {})
    for start in range(first, last, 10_000):
        names = [Name("Account", str(key)) for key in range(start, min(start + 10_000, last))]
        (key, value), *rows = (
            (name.head, EntityHead(*name, version=1, state=state).packed()) for name in names
        )
        assert all(await store.commit([Write(key, ABSENT, 1, value, rows)]))


async def ask_all(engine, keys, message):
    return await asyncio.gather(*(engine.ref(Account, str(key)).ask(message) for key in keys))


@simulated
async def test_a_host_reads_as_many_rows_with_many_stored_entities_as_with_few(world):
    store, costs, active = Counted(world.sim.store()), [], size(1_000, quick=20)

    async def host(amount):
        async with DurableEngine(store, entities=[Account]) as engine:
            assert await ask_all(engine, range(active), Deposit(1)) == [amount] * active
            await asyncio.sleep(3)
            assert len(active_keys(engine)) == active

    for amount, first, last in ((2, 0, active), (3, active, 100 * active)):
        await fill(store, first, last)
        costs.append((await store.during(host(amount)))["rows"])
    assert costs[1] <= 1.2 * costs[0]


@simulated
async def test_concurrent_asks_share_their_commits_and_ownership_checks(world):
    store = Counted(world.sim.store())
    async with DurableEngine(store, entities=[Account], lease="1h") as engine:
        await ask_all(engine, range(64), Deposit(1))
        for keys in (range(64), [0] * 64):
            changes = await store.during(ask_all(engine, keys, Deposit(1)))
            reads = await store.during(ask_all(engine, keys, Read()))
            assert changes["commits"] <= 3
            assert reads["commits"] == 0
            assert max(changes["reads"], reads["reads"]) <= 8


@pytest.mark.slow
async def test_entities_beyond_max_active_leave_the_memory():
    async with DurableEngine(":memory:", entities=[Account], max_active=10) as engine:
        seen = weakref.WeakSet()
        note = action(seen.add)
        for first in range(0, 60, 5):
            await ask_all(engine, range(first, first + 5), Deposit(1))
            await ask_all(engine, range(first, first + 5), note)
        await until(lambda: len(active_keys(engine)) <= 10)
        gc.collect()
        assert len(seen) <= 15


@simulated
async def test_reminders_that_are_often_replaced_come_in_order(world):
    def remind(account):
        for n in range(30):
            account.remind(str(n), str(n), after=4 - n / 10)
        account.cancel_reminder("7")

    async with DurableEngine(world.sim.store(), entities=[Account]) as engine:
        ref, message = engine.ref(Account, "ada"), action(remind)
        for _ in range(10):
            await ref.ask(message)
        assert await log_of(ref, 29) == [f"{n} from ada" for n in range(29, -1, -1) if n != 7]
