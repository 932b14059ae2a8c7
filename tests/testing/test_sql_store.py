"""The SQL tables of the simulated store, its watchers and its counts."""

import asyncio
import sqlite3
from dataclasses import dataclass

import pytest

from holon_actors import ConfigError, RowRefused, StoredActor, handler, transact
from holon_actors.storage.store import ABSENT, NewRow, UserTable, Write
from holon_actors.testing import Simulation, StoreProfile, UnhandledErrors

TABLES = """
CREATE TABLE notes (text text);
CREATE TABLE shops (name text PRIMARY KEY);
INSERT INTO shops VALUES ('a'), ('b');
CREATE TABLE sales (
    shop text REFERENCES shops, receipt text UNIQUE, cents bigint CHECK (cents > 0));
CREATE TRIGGER note AFTER INSERT ON sales BEGIN INSERT INTO notes VALUES ('sold; thanks'); END;
"""


@dataclass
class Sale:
    shop: str
    receipt: str
    cents: int


@dataclass
class Takings:
    cents: int = 0


class Shop(StoredActor[Takings], columns=["cents"], tables={"sales": Sale}):
    @handler
    def sell(self, receipt: str, cents: int) -> int:
        self.state.cents += cents
        self.insert(Sale(self.key, receipt, cents))
        return self.state.cents


def host_shops(sim):
    store = sim.store(sql=True)
    store.sql(TABLES)
    cluster = sim.node("host").cluster
    cluster.host(Shop, store=store)
    return cluster


def test_a_handler_writes_its_columns_and_rows_which_outlast_the_run():
    async def scenario(sim):
        await host_shops(sim).ref(Shop, "a").ask(Shop.sell("r1", 5))
        return sim.store()

    store = Simulation().run(scenario)
    assert store.sql("SELECT * FROM holon_state_shop") == [("a", 5)]
    assert store.sql("SELECT cents FROM sales WHERE receipt = ?;", "r1") == [(5,)]
    assert store.sql("SELECT * FROM notes") == [("sold; thanks",)]


@pytest.mark.parametrize(
    ("shop", "receipt", "cents", "is_duplicate"),
    [("b", "r1", 1, True), ("b", "r2", -1, False), ("unknown", "r2", 1, False)],
    ids=["unique index", "check", "foreign key"],
)
def test_a_constraint_refuses_a_whole_transaction(shop, receipt, cents, is_duplicate):
    async def scenario(sim):
        shops = host_shops(sim)
        first = shops.ref(Shop, "a")
        await first.ask(Shop.sell("r1", 5))
        with pytest.raises(RowRefused) as refusal:
            await transact(
                (first, Shop.sell("r3", 7)), (shops.ref(Shop, shop), Shop.sell(receipt, cents))
            )
        assert refusal.value.is_duplicate == is_duplicate
        assert await first.ask(Shop.sell("r4", 1)) == 6
        assert sim.store().sql("SELECT receipt FROM sales ORDER BY 1") == [("r1",), ("r4",)]

    Simulation().run(scenario)


def test_a_write_whose_guard_fails_adds_no_row():
    table = UserTable("", "notes", (("text", "text"),))

    async def scenario(sim):
        store = sim.store(sql=True)
        store.sql(TABLES)
        stale = Write(b"a", 7, 1, b"", inserts=[NewRow(table, ("stale",))])
        fresh = Write(b"b", ABSENT, 1, b"", inserts=[NewRow(table, ("fresh",))])
        assert await store.commit([stale, fresh]) == [False, True]
        assert store.sql("SELECT * FROM notes") == [("fresh",)]

    Simulation().run(scenario)


@pytest.mark.slow
def test_a_seed_repeats_a_run_with_tables_and_lost_commits():
    async def scenario(sim):
        shop = host_shops(sim).ref(Shop, "a")
        await shop.ask(Shop.sell("first", 1))
        sim.store().profile = StoreProfile(loss=0.1, late=0.1, no_response=0.1)
        for receipt in "abcdef":
            await shop.ask(Shop.sell(receipt, 1), id=receipt, timeout=120)
        assert sim.store().sql("SELECT count(*) FROM sales") == [(7,)]

    simulations = [Simulation(seed=3), Simulation(seed=3)]
    for simulation in simulations:
        simulation.run(scenario)
    assert simulations[0].fingerprint() == simulations[1].fingerprint()


def test_only_the_first_call_can_give_the_store_tables():
    async def scenario(sim):
        with pytest.raises(ConfigError, match=r"sim.store\(sql=True\)"):
            sim.store().sql("SELECT 1")
        with pytest.raises(ConfigError, match="the first call"):
            sim.store(sql=True)

    Simulation().run(scenario)


@pytest.mark.parametrize(
    ("end", "error"), [("", ConfigError), ("SELECT 'unclosed", sqlite3.OperationalError)]
)
def test_a_transaction_that_a_script_leaves_open_is_rolled_back(end, error):
    async def scenario(sim):
        store = sim.store(sql=True)
        store.sql(TABLES)
        with pytest.raises(error):
            store.sql(f"BEGIN; DELETE FROM shops; {end}")
        assert store.sql("SELECT count(*) FROM shops") == [(2,)]

    Simulation().run(scenario)


@pytest.mark.parametrize("sql", [False, True])
def test_a_watcher_gets_the_applied_writes_and_the_store_counts_its_calls(sql):
    async def scenario(sim):
        store = sim.store(sql=sql)
        commits = []
        store.watch(lambda node, writes: commits.append((node, [write.key for write in writes])))
        await store.commit([Write(b"stale", 7, 1, b""), Write(b"fresh", ABSENT, 1, b"")])
        await asyncio.gather(store.read([]), store.read([]))
        assert commits == [("scenario", [b"fresh"])]
        assert (store.read_count, store.commit_count) == (2, 1)

    Simulation().run(scenario)


@pytest.mark.parametrize("sql", [False, True])
def test_the_error_of_a_watcher_fails_the_run(sql):
    def refuse(node, writes):
        raise ConfigError("a wrong commit")

    async def scenario(sim):
        store = sim.store(sql=sql)
        store.watch(refuse)
        await store.commit([Write(b"a", ABSENT, 1, b"")])

    with pytest.raises(UnhandledErrors, match="a wrong commit"):
        Simulation().run(scenario)
