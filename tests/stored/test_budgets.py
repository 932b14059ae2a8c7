"""A message to a stored actor makes no more Python calls and statements than it does today."""

import asyncio
import gc
import itertools
import runpy
import subprocess
import sys
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from holon_actors import (
    ActorSystem,
    DurableEngine,
    Entity,
    StoredActor,
    StoredDict,
    handler,
    transact,
)
from holon_actors.actors.kernel import dispatcher
from holon_actors.actors.kernel.streams import writing
from holon_actors.stored.joint.claim import Claim
from holon_actors.stored.writes.recorder import Recorder
from tests.actors.kernel.test_call_budgets import ROUNDS, count_calls_of_holon
from tests.actors.keyed.test_budgets import CALLERS, QUIET
from tests.actors.kit import virtual
from tests.durable.kit import CountingStore

pytestmark = pytest.mark.slow

ROOT = Path(__file__).parents[2]


@dataclass
class Count:
    total: int = 0


class Counter(StoredActor[Count]):
    @handler
    def add(self, amount: int) -> int:
        self.state.total += amount
        return self.state.total

    @handler
    def add_and_emit(self, amount: int) -> None:
        self.state.total += amount
        self.emit(amount)

    @handler
    def pass_on(self, amount: int) -> None:
        self.state.total -= amount
        self.send(Counter.ref(f"{self.key}+"), Counter.add(amount))


class EntityCounter(Entity[Count]):
    @handler
    def add(self, amount: int) -> int:
        self.state.total += amount
        return self.state.total


class LateCounter(Counter, save_every="1h"):
    pass


@dataclass
class Counts:
    entries: StoredDict[int, int] = field(default_factory=StoredDict)
    lines: list[Count] = field(default_factory=list)


class Table(StoredActor[Counts]):
    @handler
    def fill(self, entry_count: int, line_count: int) -> None:
        self.state.entries.update(dict.fromkeys(range(entry_count), 0))
        self.state.lines = [Count(number) for number in range(line_count)]

    @handler
    def add(self, amount: int) -> int:
        if amount:
            self.state.entries[7] += amount
        return self.state.entries[7]


class Store(CountingStore):
    """Also counts the reads of heads, and those of inboxes, ids and events."""

    reads = 0
    other_reads = 0
    entry_rows = 0

    async def commit(self, writes):
        self.entry_rows += sum(key.startswith(b"M") for write in writes for key, _ in write.puts)
        return await super().commit(writes)

    async def read(self, ranges, counted=()):
        self.reads += any(key_range.start.startswith(b"H") for key_range in ranges)
        self.other_reads += any(key_range.start[:1] not in b"HW" for key_range in ranges)
        return await super().read(ranges, counted)


async def ask_all(refs, message, **options):
    async def ask_share(share):
        for ref in share:
            await ref.ask(message, **options)

    await asyncio.gather(*(ask_share(refs[first::CALLERS]) for first in range(CALLERS)))


@pytest.mark.parametrize(
    ("cls", "cents", "is_first", "calls", "reads", "commits"),
    [
        (Counter, 0, False, 32, 0, 0),
        (Counter, 1, False, 67, 0, 0.04),
        (LateCounter, 1, False, 26, 0, 0),
        (Counter, 0, True, 147, 0.02, 0),
    ],
    ids=["read", "write", "write with save_every", "first read"],
)
async def test_a_message_keeps_to_its_budgets(
    monkeypatch, cls, cents, is_first, calls, reads, commits
):
    monkeypatch.setattr(dispatcher, "LONE_ASKER_S", 1000)
    monkeypatch.setattr(dispatcher, "CALLBACK_S", 1000)
    store = Store()
    async with ActorSystem("host", **QUIET) as system:
        system.cluster.host(cls, store=store)
        refs = [system.cluster.ref(cls, str(number)) for number in range(ROUNDS)]
        await ask_all([system.cluster.ref(cls, "first")] if is_first else refs, cls.add(1))
        store.reads = store.commits = 0
        counted_calls = await count_calls_of_holon(ask_all(refs, cls.add(cents)))
        assert counted_calls <= calls
        assert store.reads <= reads * ROUNDS
        assert store.commits <= commits * ROUNDS


@pytest.mark.parametrize(
    ("message", "has_id", "calls", "reads", "commits"),
    [
        (Counter.add(1), True, 126, 0.005, 0.04),
        (Counter.add_and_emit(1), False, 96, 0.005, 0.04),
        (Counter.pass_on(1), False, 410, 0.06, 0.08),
    ],
    ids=["id", "event", "sent message"],
)
async def test_an_effect_keeps_to_its_budgets(monkeypatch, message, has_id, calls, reads, commits):
    monkeypatch.setattr(dispatcher, "LONE_ASKER_S", 1000)
    monkeypatch.setattr(dispatcher, "CALLBACK_S", 1000)
    store = Store()
    async with ActorSystem("host", **QUIET) as system:
        system.cluster.host(Counter, store=store)
        refs = [system.cluster.ref(Counter, str(number)) for number in range(ROUNDS)]
        await ask_all(refs, message, id="first" if has_id else None)
        await ask_all(refs, Counter.add(0))
        store.other_reads = store.commits = 0
        asking = ask_all(refs, message, id="second" if has_id else None)
        assert await count_calls_of_holon(asking) <= calls
        assert store.other_reads <= reads * ROUNDS
        assert store.commits <= commits * ROUNDS


@pytest.mark.parametrize(
    ("entry_count", "line_count", "amount", "calls"),
    [(10, 0, 0, 34), (10_000, 0, 0, 34), (10, 1_000, 0, 36), (10, 0, 1, 107), (10_000, 0, 1, 107)],
    ids=["read", "read among 10,000", "read of 1,000 lines", "write", "write among 10,000"],
)
async def test_a_message_to_a_large_state_costs_what_it_touches(
    monkeypatch, entry_count, line_count, amount, calls
):
    monkeypatch.setattr(dispatcher, "LONE_ASKER_S", 1000)
    monkeypatch.setattr(dispatcher, "CALLBACK_S", 1000)
    store = Store()
    async with ActorSystem("host", **QUIET) as system:
        system.cluster.host(Table, store=store)
        refs = [system.cluster.ref(Table, "one")] * ROUNDS
        await refs[0].ask(Table.fill(entry_count, line_count))
        await ask_all(refs, Table.add(amount))
        store.entry_rows = store.commits = 0
        assert await count_calls_of_holon(ask_all(refs, Table.add(amount))) <= calls
        assert store.entry_rows <= amount * store.commits


async def test_an_item_of_a_stream_that_waits_serializes_the_state_once(monkeypatch):
    class Talker(Counter):
        @handler(concurrent=4)
        async def talk(self, word_count: int):
            for _ in range(word_count):
                await asyncio.sleep(0.001)
                yield "word"

    monkeypatch.setattr(writing, "_SLICE_S", -1.0)  # Each word finds its time slice used up.
    dump = Recorder.dump
    dumps = []
    monkeypatch.setattr(Recorder, "dump", lambda recorder: dumps.append(1) or dump(recorder))
    async with ActorSystem("host", **QUIET) as system:
        system.cluster.host(Talker, store=":memory:")
        words = system.cluster.ref(Talker, "one").stream(Talker.talk(25), timeout=60)
        assert len([word async for word in words]) == 25
    assert len(dumps) < 40


@virtual
async def test_the_write_of_an_entity_keeps_to_its_budget_beside_that_of_a_stored_actor():
    """Both pass the integrations that earlier tests have loaded. In virtual time no poll counts."""

    async def count_calls(make_ref, cls):
        refs = [make_ref(cls, str(number)) for number in range(ROUNDS)]
        await ask_all(refs, cls.add(1))
        return await count_calls_of_holon(ask_all(refs, cls.add(1)))

    async with (
        ActorSystem("host", **QUIET) as system,
        DurableEngine(Store(), entities=[EntityCounter, Counter], system=system) as engine,
    ):
        entity_calls = await count_calls(engine.ref, EntityCounter)
        actor_calls = await count_calls(system.cluster.ref, Counter)
    assert entity_calls - actor_calls <= 92


def count_claims():
    return sum(type(value) is Claim for value in gc.get_objects())


@virtual
async def test_a_transaction_leaves_no_cycle_for_the_garbage_collector():
    async with ActorSystem("host", **QUIET) as system:
        system.cluster.host(Counter, store=Store())
        asks = [(system.cluster.ref(Counter, key), Counter.add(1)) for key in ("ada", "bob")]
        gc.collect()
        earlier_count = count_claims()  # The objects of other tests may still be alive.
        gc.disable()
        try:
            for _ in range(20):
                await transact(*asks)
            assert count_claims() - earlier_count <= len(asks)
        finally:
            gc.enable()


@virtual
async def print_calls_of_a_bid():
    """That is a transaction with an id, the rows of tables, an event, and a refund by a message."""
    market = runpy.run_path(str(ROOT / "examples" / "market" / "actors.py"))
    wallet, auction, make_bid = market["Wallet"], market["Auction"], market["Bid"]
    prices = itertools.count(1)

    async def bid_often(engine, name, count):
        for cents in itertools.islice(prices, count):
            payment = engine.ref(wallet, name), wallet.pay(cents)
            bid = engine.ref(auction, name), auction.bid(make_bid(name, cents))
            await transact(payment, bid, id=str(cents), timeout=300)

    async def bid_from_all(engine, count):
        await asyncio.gather(*(bid_often(engine, name, count) for name in names))

    names = [str(number) for number in range(64)]
    async with (
        ActorSystem("host", **QUIET) as system,
        DurableEngine(Store(), entities=[wallet, auction], system=system) as engine,
    ):
        for name in names:
            await engine.ref(wallet, name).ask(wallet.open(), 300)
            await engine.ref(wallet, name).ask(wallet.deposit(10**9), 300)
            await engine.ref(auction, name).ask(auction.open("ada", "art", 86_400), 300)
        await bid_from_all(engine, 3)
        print(await count_calls_of_holon(bid_from_all(engine, ROUNDS // len(names))))  # noqa: T201


@pytest.mark.system
def test_a_bid_of_the_market_keeps_to_its_budget():
    """In this process, each handler would pass the integrations that earlier tests have loaded."""
    program = f"import {__name__} as budgets; budgets.print_calls_of_a_bid()"
    calls = subprocess.check_output([sys.executable, "-c", program], cwd=ROOT)
    assert float(calls) <= 1_070
