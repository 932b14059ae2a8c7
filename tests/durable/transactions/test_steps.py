"""Steps with `transaction=`."""

import asyncio
import signal
import subprocess
import sys
from contextlib import contextmanager

import psycopg
import pytest

from holon_actors import ConfigError, blocking, flow, flows, needs, resource
from holon_actors.durable import DurableEngine
from holon_actors.jobs import JobCancelled
from holon_actors.testing import CrashTestFailed, crash_test
from tests.durable.transactions import ledger
from tests.durable.transactions.drivers import ALL, ASYNC, SYNC, run_sql
from tests.support.waiting import until

pytestmark = pytest.mark.services("postgres")

INSERT = "INSERT INTO entries VALUES (5, 0)"


@pytest.fixture
def entries(postgres, postgres_url, monkeypatch):
    monkeypatch.setenv("LEDGER_URL", postgres_url)
    postgres.sql("CREATE TABLE entries (cents int, process int)", postgres_url)
    return lambda: postgres.sql("SELECT * FROM entries", postgres_url)


@contextmanager
def engine_that_gets(name, moment):
    command = [sys.executable, ledger.__file__, moment, name]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline()
            yield process
            process.send_signal(signal.SIGCONT)
            process.communicate()
        finally:
            process.kill()


@pytest.mark.matrix("SIGKILL")
@pytest.mark.parametrize("name", ["SIGKILL", "SIGSTOP"])
@pytest.mark.parametrize("moment", ["in-function", "before-commit", "after-commit"])
def test_after_a_crash_or_a_freeze_the_job_gets_the_result_of_the_one_commit(
    name, moment, entries, postgres_url
):
    with blocking.DurableEngine(postgres_url) as jobs:
        job = jobs.submit("credit", 5)
        with engine_that_gets(name, moment) as first:
            with blocking.DurableEngine(postgres_url, [ledger.credit]):
                result = job.result()
            jobs.delete(job.id)  # with its receipt, before the first engine continues

    assert entries() == [(5, result)]
    assert (result == first.pid) == (moment == "after-commit")


async def test_an_engine_that_was_frozen_before_its_commit_repeats_the_step(
    entries, postgres, postgres_url
):
    waiting = "SELECT 1 FROM pg_stat_activity WHERE state = 'idle in transaction'"
    async with DurableEngine(postgres_url) as jobs:
        job = await jobs.submit("credit", 5)
        with engine_that_gets("SIGSTOP", "before-commit") as process:
            await until(lambda: not postgres.sql(waiting))
            process.send_signal(signal.SIGCONT)
            assert await job == process.pid

    assert entries() == [(5, process.pid)]


def test_a_frozen_attempt_cannot_commit_after_its_job_was_cancelled(entries, postgres_url):
    with blocking.DurableEngine(postgres_url) as jobs:
        job = jobs.submit("credit", 5)
        with engine_that_gets("SIGSTOP", "in-function"):
            job.cancel()
            with blocking.DurableEngine(postgres_url, [ledger.credit]), pytest.raises(JobCancelled):
                job.result()

    assert entries() == []


@pytest.mark.matrix("psycopg")
@pytest.mark.parametrize("driver", ALL)
async def test_a_commit_whose_response_is_lost_is_a_success(driver, entries, postgres_url, caplog):
    @resource(scope="call")
    def database():
        with SYNC[driver](postgres_url) as connection:
            yield connection
        raise ConnectionError

    @resource(scope="call")
    async def async_database():
        async with ASYNC[driver](postgres_url) as connection:
            yield connection
        raise ConnectionError

    @flow(transaction=database)
    def credit(db=needs(database)):
        run_sql(db, INSERT)
        return "credited"

    @flow(transaction=async_database)
    async def credit_async(db=needs(async_database)):
        await run_sql(db, INSERT)
        return "credited"

    step = credit if driver in SYNC else credit_async
    async with DurableEngine(postgres_url, [step]) as engine:
        assert await engine.execute(step) == "credited"
    assert "ConnectionError" in caplog.text
    assert len(entries()) == 1


@pytest.mark.parametrize("fault", [None, "before-commit", "after-commit"])
def test_a_resource_of_the_engine_is_also_the_transaction_of_each_attempt(
    fault, entries, postgres_url
):
    opened = []

    @resource(scope="call")
    def database():
        with psycopg.connect(postgres_url) as connection:
            opened.append(connection)
            yield connection
            if fault == "before-commit" and len(opened) == 1:
                raise ConnectionError
        if fault == "after-commit":
            raise ConnectionError

    @flow(transaction=database)
    def credit(db=needs(database)):
        db.execute(INSERT)
        return len(opened)

    job = flow(credit.retry(1, delay=0), name="job")
    with blocking.DurableEngine(postgres_url, [job], resources=[database]) as engine:
        assert engine.execute(job) == len(opened) == (2 if fault == "before-commit" else 1)
    assert len(entries()) == 1


def test_with_retries_each_attempt_has_its_own_transaction(entries, postgres_url):
    attempts = []

    @resource(scope="call")
    def database():
        with psycopg.connect(postgres_url) as connection:
            yield connection

    @flow(transaction=database, retries=2, timeout=60)
    def credit(db=needs(database)):
        db.execute(INSERT)
        attempts.append(db)
        return 1 // (len(attempts) - 1)

    with blocking.DurableEngine(postgres_url, [credit]) as engine:
        assert engine.execute(credit) == 1
    assert (len(attempts), len(entries())) == (2, 1)


@pytest.mark.parametrize("isolation", ["thread", "process"])
def test_a_retry_around_it_does_not_repeat_it(isolation, entries, postgres_url):
    errors = [OSError(), OSError()]

    async def notify(process):
        if errors:
            raise errors.pop()
        return process

    credit = ledger.credit.with_meta(isolation=isolation)
    job = flow(flows.retry(credit | notify, 3, delay=0), name="job")
    with blocking.DurableEngine(postgres_url, [job]) as engine:
        assert [(5, engine.execute(job, 5))] == entries()


async def test_serializable_steps_do_not_conflict(entries, postgres_url):
    everybody = asyncio.Barrier(12)

    @resource(scope="call")
    async def database():
        async with await psycopg.AsyncConnection.connect(postgres_url) as connection:
            await connection.set_isolation_level(psycopg.IsolationLevel.SERIALIZABLE)
            yield connection
            await everybody.wait()

    @flow(transaction=database)
    async def credit(db=needs(database)):
        await db.execute(INSERT)
        await everybody.wait()

    async with DurableEngine(postgres_url, [credit], lease="1m") as engine:
        await asyncio.gather(*(engine.execute(credit) for _ in range(12)))
    assert len(entries()) == 12


@pytest.mark.parametrize(
    ("fault", "message"),
    [
        ("autocommit", "would commit each statement"),
        ("database", "not to that of the store"),
        ("object", "expected a connection"),
        ("rollback", "was not committed"),
    ],
)
def test_a_resource_that_cannot_keep_the_guarantee_fails_the_step(
    fault, message, postgres, postgres_url
):
    url = postgres.new_database() if fault == "database" else postgres_url
    calls = []

    @resource(scope="call")
    def database():
        with psycopg.connect(url, autocommit=fault == "autocommit") as connection:
            yield None if fault == "object" else connection
            connection.rollback()

    step = flow(lambda: calls.append(1), name="step", transaction=database)
    with (
        blocking.DurableEngine(postgres_url, [step]) as engine,
        pytest.raises(ConfigError, match=message),
    ):
        engine.execute(step)
    assert bool(calls) == (fault == "rollback")


def test_where_it_runs_at_least_once_the_engine_says_so_once(entries, postgres_url, caplog):
    @flow(transaction=ledger.database)
    def twice(cents: int) -> None:
        ledger.credit(cents)
        ledger.credit(cents)

    ledger.credit(1)
    for store, step in ((":memory:", ledger.credit), (postgres_url, twice)):
        with blocking.DurableEngine(store, [step]) as engine:
            engine.execute(step, 1)
            engine.execute(step, 1)

    assert len(entries()) == 7
    assert [message.partition(", as ")[2] for message in caplog.messages] == [
        "the store is not in PostgreSQL",
        "it is only a part of a step",
    ]


def test_crash_test_repeats_only_a_step_without_a_transaction():
    credited = []

    def check(**options):
        step = flow(credited.append, name="credit", **options)

        def scenario(engine):
            credited.clear()
            engine.execute(step, 5, id="one")

        def invariant(engine):
            status = engine.describe("one").info.status
            assert status == "cancelled" or credited == ([5] if status == "done" else [])

        return crash_test(scenario, invariant, flows=[step])

    assert "crash after credit#1" in check(transaction=resource(lambda: None, scope="call"))
    with pytest.raises(CrashTestFailed):
        check()


def test_the_option_needs_a_resource_with_call_scope_and_a_plain_function():
    async def function():
        pass

    def generator():
        yield

    for target, options in [
        (function, {"transaction": resource(lambda: None)}),
        (function, {"transaction": True}),
        (function, {"transaction": ledger.database, "durable": True}),
        (generator, {"transaction": ledger.database}),
        (flows.retry(function), {"transaction": ledger.database}),
        (print, {"transaction": resource(function, scope="call")}),
    ]:
        with pytest.raises(ConfigError, match="transaction"):
            flow(target, **options)
