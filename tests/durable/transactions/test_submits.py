"""Submits, events and sends in the application's transaction."""

import asyncio
import os
import sqlite3
from contextlib import closing
from dataclasses import dataclass

import psycopg
import pytest
import sqlalchemy

from holon_actors import ConfigError, blocking, flow, flows
from holon_actors.durable import DurableEngine, Entity
from holon_actors.durable.admin import job_views
from holon_actors.durable.admin.job_search import Search, find_jobs
from holon_actors.durable.client.transactions import AfterCommit
from holon_actors.flows import FlowInputError
from holon_actors.jobs import JobNotFound
from holon_actors.storage import app_connections
from holon_actors.testing import TestEngine
from tests.durable.transactions.drivers import ALL, SYNC, result_of, run_sql, transaction
from tests.support.services.postgres import running_pgbouncer
from tests.support.waiting import until

pytestmark = pytest.mark.services("postgres")


@flow
async def double(number: int) -> int:
    return 2 * number


@flow
async def length(data: bytes) -> int:
    return len(data)


@flow(durable=True)
async def collect(number: int) -> list[int]:
    return [await flows.wait_for_event("item", int) for _ in range(number)]


@dataclass
class Seen:
    items: tuple[int, ...] = ()


class Collector(Entity[Seen]):
    def receive(self, message, sender=None):
        if message is not None:
            self.state.items += (message,)
        return list(self.state.items)


class RolledBack(Exception):
    pass


@pytest.fixture
def jobs(postgres_url):
    with blocking.DurableEngine(postgres_url) as client:
        yield client


def worker(url, *others):
    return blocking.DurableEngine(url, [double, length, collect, *others], entities=[Collector])


@pytest.mark.parametrize("driver", ALL)
async def test_calls_take_effect_in_their_order_at_the_commit_and_never_without_it(
    driver, jobs, postgres_url
):
    client = jobs if driver in SYNC else jobs._engine

    async def make_calls(name, *, fails):
        async with transaction(driver, postgres_url) as own:
            await result_of(run_sql(own, "SET LOCAL search_path = tenant"))
            await result_of(client.submit(collect, 3, id=name, connection=own))
            for item in (3, 1, 2):
                assert await result_of(client.send_event(name, "item", item, connection=own))
                await result_of(client.ref(Collector, "a").send(item, connection=own))
            await result_of(run_sql(own, "SAVEPOINT before"))
            await result_of(client.submit(double, 0, connection=own))
            await result_of(run_sql(own, "ROLLBACK TO before"))
            inputs = [b"", os.urandom(100_000), b"%s $1 '"]
            many = await result_of(client.submit_many(length, inputs, connection=own))
            with pytest.raises(JobNotFound):
                jobs.describe(name)
            if fails:
                raise RolledBack
        return many

    with pytest.raises(RolledBack):
        await make_calls("lost", fails=True)
    many = await make_calls("kept", fails=False)

    assert [info.id for info in reversed(jobs.jobs())] == ["kept", *(job.id for job in many)]
    with worker(postgres_url) as engine:
        assert engine.job("kept").result() == [3, 1, 2]
        assert [engine.job(job.id).result() for job in many] == [0, 100_000, 7]
        await until(lambda: engine.ref(Collector, "a").ask(None) == [3, 1, 2])


@pytest.mark.matrix
@pytest.mark.parametrize("driver", ALL)
async def test_a_submit_is_one_statement_and_another_database_is_rejected_without_harm(
    driver, jobs, postgres, postgres_url, monkeypatch
):
    client = jobs if driver in SYNC else jobs._engine
    async with transaction(driver, postgres.new_database()) as other:
        with pytest.raises(ConfigError, match="not to that of the store"):
            await result_of(client.submit(double, 1, connection=other))
        await result_of(run_sql(other, "SELECT 1"))

    statements = []
    async with transaction(driver, postgres_url) as own:
        kind = type(await app_connections.adapt("", own, is_async=None))
        execute = kind.execute
        monkeypatch.setattr(kind, "execute", lambda *a: statements.append(a[1]) or execute(*a))
        with pytest.raises(FlowInputError):
            await result_of(client.submit(double, "one", connection=own))
        await result_of(client.submit(double, 1, connection=own))

    assert len(statements) == jobs.count() == 1


@pytest.mark.matrix
@pytest.mark.parametrize(
    "read",
    [
        lambda jobs, _: jobs.describe("new").input == 1,
        lambda jobs, _: jobs.cancel("new").status == "cancelled",
        lambda jobs, _: jobs.terminate("new").status == "cancelled",
        lambda jobs, _: jobs.send_event("new", "item"),
        lambda jobs, _: jobs.cancel_all(tag="a") == 1,
        lambda jobs, path: jobs.export("new", path) or path.exists(),
    ],
)
def test_each_reader_finds_a_committed_job_while_no_engine_runs(read, jobs, postgres_url, tmp_path):
    with psycopg.connect(postgres_url, autocommit=True) as own:
        jobs.submit(double, 1, id="new", tags="a", connection=own)
        assert read(jobs, tmp_path / "job.json")


async def test_each_view_of_the_dashboard_has_a_committed_job(jobs, postgres_url):
    store = jobs._engine._jobs
    with psycopg.connect(postgres_url, autocommit=True) as own:
        jobs.submit(double, 1, connection=own)
        assert await job_views.flows(store) == {"flows": ["double"]}
        jobs.submit(double, 2, connection=own)
        assert (await job_views.summary(store))["counts"]["queued"] == 2
        jobs.submit(double, 3, id="order-3", connection=own)
        found = await find_jobs(store, Search(prefix="order"))
        assert [head.id for head in found.heads] == ["order-3"]


def test_a_client_with_read_only_transactions_leaves_the_calls_to_others(jobs, postgres_url):
    with psycopg.connect(postgres_url) as own:
        jobs.submit(double, 1, connection=own)
    url = f"{postgres_url}?options=-cdefault_transaction_read_only%3Don"
    with blocking.DurableEngine(url) as reader:
        assert [reader.count(), jobs.count(), reader.count()] == [0, 1, 1]


@pytest.mark.parametrize("level", list(psycopg.IsolationLevel)[1:])
def test_open_transactions_with_one_id_hold_up_nobody_and_give_one_job(level, jobs, postgres_url):
    with worker(postgres_url) as engine:
        with psycopg.connect(postgres_url) as first, psycopg.connect(postgres_url) as second:
            for own in (first, second):
                own.isolation_level = level
                jobs.submit(double, 4, id="same", key="a", connection=own)
            assert engine.execute(double, 4, id="same", key="a") == 8
            jobs.submit(double, 4, id="same", key="a", connection=first)
        assert jobs.count() == 1


def test_a_delay_and_a_timeout_count_from_the_commit(jobs, postgres_url):
    with psycopg.connect(postgres_url) as own:
        jobs.submit(double, 1, id="late", delay=60, timeout=30, connection=own)
        (before_commit,) = own.execute("SELECT clock_timestamp()").fetchone()
    head = jobs.submit(double, 1, id="late")._job._head if jobs.count() else None

    assert head.wake_at >= before_commit.timestamp() + 60
    assert head.deadline >= before_commit.timestamp() + 90


async def test_what_depends_on_other_jobs_is_decided_and_reported_after_the_commit(
    jobs, postgres_url, caplog
):
    with psycopg.connect(postgres_url) as own:
        for number in (1, 1, 2):
            jobs.submit(double, number, id="taken", connection=own)
            jobs.ref(Collector, "a").send(number, id="taken", connection=own)
        jobs.send_event("missing", "item", connection=own)
        options = {"key": "a", "if_queued": "replace", "delay": "1h", "connection": own}
        first, merged = (jobs.submit(double, number, **options) for number in (5, 6))
        jobs.submit(collect, 2, id="events", connection=own)
        for item, key in ((1, "a"), (2, "a"), (3, "b")):
            jobs.send_event("events", "item", item, key, connection=own)

    async with DurableEngine(postgres_url, [double, collect]) as engine:
        assert await engine.job("events") == [1, 3]
        assert await engine.job("taken") == 2
        assert engine._jobs.staged.rejected == {"submit": 1, "event": 1, "send": 1}

    assert [record.levelname for record in caplog.records] == ["ERROR"] * 3
    assert jobs.describe(first.id).input == 6
    with pytest.raises(JobNotFound):
        jobs.describe(merged.id)


async def test_engines_and_readers_that_compete_keep_the_order_of_a_key(jobs, postgres_url):
    ran = []

    @flow(key_concurrency=1)
    async def note(number: int) -> None:
        ran.append(number)

    def submit_all():
        with psycopg.connect(postgres_url) as own:
            for at in range(0, 120, 3):
                jobs.submit_many(note, range(at, at + 3), key="a", connection=own)
                own.commit()

    async with (
        DurableEngine(postgres_url, [note]) as first,
        DurableEngine(postgres_url, [note]) as second,
    ):
        submitting = asyncio.create_task(asyncio.to_thread(submit_all))
        while not submitting.done():
            await asyncio.gather(first.count(), second.count())
        await submitting
        await until(lambda: len(ran) >= 120)

    assert ran == list(range(120))


def test_it_works_through_pgbouncer_and_with_a_schema_of_any_name(postgres, postgres_url):
    postgres.sql('CREATE SCHEMA "A%s$1"', postgres_url)
    url = f"{postgres_url}?options=-csearch_path%3D%22A%25s%241%22"
    with running_pgbouncer(postgres) as bouncer, worker(url) as engine:
        for number in range(10):
            with psycopg.connect(bouncer.url_of(postgres_url.rpartition("/")[2])) as own:
                job = engine.submit(double, number, connection=own)
            assert job.result() == 2 * number


async def test_a_connection_that_cannot_be_used_is_rejected(jobs, postgres_url, tmp_path):
    with psycopg.connect(postgres_url) as own, closing(sqlite3.connect(":memory:")) as other:
        with pytest.raises(ConfigError, match="only a store in PostgreSQL"):
            blocking.DurableEngine(tmp_path / "jobs.db").submit(double, 1, connection=own)
        with pytest.raises(ConfigError, match=r"expected an AsyncConnection.*got a psycopg"):
            await DurableEngine(postgres_url).submit(double, 1, connection=own)
        with pytest.raises(ConfigError, match="use submit"):
            jobs.execute(double, 1, connection=own)
        for wrong in (other, postgres_url, False, sqlalchemy.orm.Session()):
            with pytest.raises(ConfigError, match=r"^submit\(connection\): expected") as raised:
                jobs.submit(double, 1, connection=wrong)
            assert postgres_url not in str(raised.value)
    assert jobs.count() == 0


def test_a_test_engine_ignores_the_connection(jobs):
    with TestEngine([collect], entities=[Collector]):
        job = jobs.submit(collect, 1, connection=object())
        jobs.send_event(job.id, "item", 7, connection=object())
        jobs.ref(Collector, "a").send(7, connection=object())
        assert job.result() == jobs.ref(Collector, "a").ask(None) == [7]


def test_a_call_for_another_database_is_encoded_at_once_and_stored_by_its_callback(store_url):
    callbacks = []
    with worker(store_url) as engine:
        job = engine.submit(length, b"x" * 50_000, connection=AfterCommit(callbacks.append))
        assert engine.count() == 0
        callbacks[0]()
        assert job.result() == 50_000
