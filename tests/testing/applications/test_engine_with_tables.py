"""A `TestEngine` with `store=` has SQL tables, and one with `waits_for_steps=False` can cancel."""

import asyncio
from datetime import UTC, datetime

import pytest

from holon_actors import (
    ConfigError,
    DurableEngine,
    RowRefused,
    Schedule,
    StoredActor,
    flow,
    flows,
    handler,
)
from holon_actors.jobs import JobCancelled
from holon_actors.persistence.rows import keys
from holon_actors.storage.store import ABSENT, Write
from holon_actors.testing import TestEngine
from tests.stored.sql.accounts import (
    LEDGER,
    Account,
    Count,
    Line,
    ask,
    create_tables,
    list_references,
    running,
)
from tests.stored.sql.wallets import run_sql

pytestmark = pytest.mark.slow


class Meter(Account, columns=["total"]):
    @handler
    def start(self) -> None:
        self.remind("bill", Meter.bill(), every="30d")

    @handler
    def bill(self) -> None:
        self.insert(Line(f"{flows.now():%m-%d}", self.key, self.add()))


async def test_a_test_skips_months_and_then_queries_a_migrated_database(store_url):
    run_sql(store_url, LEDGER)
    start = datetime(2030, 1, 1, tzinfo=UTC)
    async with TestEngine(entities=[Meter], store=store_url, start=start) as engine:
        await ask(engine.ref(Meter, "ada"), Meter.start())
        await engine.advance("60d")
        assert list_references(store_url) == ["01-31", "03-02"]
        assert run_sql(store_url, "SELECT * FROM holon_state_meter") == [("ada", 2)]


async def test_the_next_test_has_no_state_and_keeps_the_users_rows_and_indexes(store_url):
    run_sql(store_url, LEDGER)
    async with TestEngine(entities=[Meter], store=store_url) as engine:
        await ask(engine.ref(Meter, "ada"), Meter.book("a"))
        run_sql(store_url, "CREATE UNIQUE INDEX one_total ON holon_state_meter (total)")
    async with TestEngine(entities=[Meter], store=store_url) as engine:
        assert await ask(engine.ref(Meter, "bob"), Meter.book("b")) == 1
        with pytest.raises(RowRefused, match="total"):
            await ask(engine.ref(Meter, "ada"), Meter.book("c"))
    assert sorted(list_references(store_url)) == ["a", "b"]
    assert run_sql(store_url, "SELECT * FROM holon_state_meter") == [("bob", 1)]


async def test_a_row_that_refers_to_a_key_of_an_earlier_test_is_named(tmp_path):
    file = str(tmp_path / "test.db")
    run_sql(file, LEDGER.replace("account text", "account text REFERENCES holon_state_meter"))
    async with TestEngine(entities=[Meter], store=file) as engine:
        await ask(engine.ref(Meter, "ada"), Meter.book("a"))
    with pytest.raises(ConfigError, match="empty your tables that refer to it"):
        await TestEngine(entities=[Meter], store=file).start()


def test_a_table_that_the_test_creates_counts_at_once(holon_engine, tmp_path):
    file = str(tmp_path / "test.db")
    ada = holon_engine(entities=[Account], store=file).ref(Account, "ada")
    with pytest.raises(ConfigError, match="the table ledger is missing"):
        ask(ada, Account.book("a"))
    run_sql(file, LEDGER)
    assert ask(ada, Account.book("a")) == 1


async def test_a_store_with_real_data_is_refused_and_stays_whole(store_url):
    await create_tables(store_url, LEDGER)
    async with running(store_url) as engine:
        await ask(engine.ref(Account, "ada"), Account.book("a"))
    rows = run_sql(store_url, "SELECT * FROM holon_rows ORDER BY key")
    with pytest.raises(ConfigError, match="has been used outside of tests"):
        await TestEngine(store=store_url).start()
    assert run_sql(store_url, "SELECT * FROM holon_rows ORDER BY key") == rows
    async with TestEngine():  # The failed start has not left its engine open.
        pass


async def change_a_key(store):
    async with running(store) as engine:
        await ask(engine.ref(Account, "ada"), Account.add())


async def submit_a_job(store):
    async with DurableEngine(store) as engine:
        await engine.submit("report")


async def store_a_schedule(store):
    async with DurableEngine(store) as engine:
        await engine.put_schedule(Schedule("report", "@daily"))


@pytest.mark.parametrize("use", [change_a_key, submit_a_job, store_a_schedule])
async def test_a_store_of_tests_is_refused_once_an_application_has_written_data(store_url, use):
    run_sql(store_url, LEDGER)
    async with TestEngine(entities=[Account], store=store_url) as engine:
        await ask(engine.ref(Account, "ada"), Account.add())
    await use(store_url)
    rows = run_sql(store_url, "SELECT * FROM holon_rows ORDER BY key")
    with pytest.raises(ConfigError, match=r"used outside of tests.*create it anew"):
        await TestEngine(store=store_url).start()
    assert run_sql(store_url, "SELECT * FROM holon_rows ORDER BY key") == rows


async def test_a_row_that_another_process_writes_during_a_test_is_not_erased(tmp_path):
    file = str(tmp_path / "test.db")
    async with TestEngine(store=file):
        run_sql(file, "INSERT INTO holon_rows (key, stamp, value) VALUES (x'6a00', 1, x'')")
    with pytest.raises(ConfigError, match="used outside of tests"):
        await TestEngine(store=file).start()


async def test_a_real_engine_may_migrate_and_read_between_tests(store_url):
    run_sql(store_url, LEDGER)
    for _ in range(2):
        async with TestEngine(entities=[Account], store=store_url) as engine:
            assert await ask(engine.ref(Account, "ada"), Account.add()) == 1
        async with running(store_url) as engine:
            await engine.count()


async def test_a_test_that_opens_again_or_writes_after_its_end_refuses_no_later_one(tmp_path):
    file = str(tmp_path / "test.db")
    engine = TestEngine(store=file)
    for _ in range(2):
        async with engine:
            await engine.submit("report")
    late_write = Write(keys.head("late") + b"s", ABSENT, 1, b"")
    await engine._observed.commit([late_write])
    async with TestEngine(store=file) as engine:
        assert await engine.count() == 0


class Car(StoredActor[Count], columns=["total"], save_every="1m"):
    @handler
    def drive(self) -> None:
        self.state.total += 1


def test_the_row_of_a_class_with_save_every_comes_by_the_clock_of_the_test(holon_engine, tmp_path):
    file = str(tmp_path / "test.db")
    engine = holon_engine(entities=[Car], store=file)
    ask(engine.ref(Car, "van"), Car.drive())
    engine.advance("59s")
    assert run_sql(file, "SELECT total FROM holon_state_car") == []
    engine.advance("1s")
    assert run_sql(file, "SELECT total FROM holon_state_car") == [(1,)]


async def test_without_a_store_an_insert_names_the_option():
    async with TestEngine(entities=[Account]) as engine:
        with pytest.raises(ConfigError, match=r"TestEngine\(store="):
            await ask(engine.ref(Account, "ada"), Account.book("a"))


async def test_a_test_cancels_the_job_of_an_ask_while_its_step_runs():
    seen = []

    @flow
    async def answer() -> None:
        seen.append("began")
        try:
            await asyncio.Event().wait()
        finally:
            seen.append("ended")

    class Session(StoredActor[Count]):
        @handler
        def say(self) -> str:
            return self.submit(answer)

    async with TestEngine([answer], entities=[Session], waits_for_steps=False) as engine:
        job_id = await ask(engine.ref(Session, "lobby"), Session.say())
        assert seen == ["began"]
        await engine.cancel(job_id)
        with pytest.raises(JobCancelled):
            await engine.job(job_id)
        assert seen == ["began", "ended"]
