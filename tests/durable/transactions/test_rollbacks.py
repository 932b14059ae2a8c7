"""A step with `transaction=` owns its transaction, and is repeated after a transient failure."""

import asyncio
import os
from contextlib import closing

import asyncpg
import psycopg
import psycopg2
import pytest
import sqlalchemy

from holon_actors import ConfigError, flow, needs, resource
from holon_actors.durable import DurableEngine
from holon_actors.durable.host import receipts
from holon_actors.jobs import JobCancelled
from holon_actors.storage.app_connections import is_transient
from holon_actors.storage.postgres_store import PostgresStore
from holon_actors.storage.shared_table import _checked_addresses
from tests.durable.transactions.drivers import ALL, SYNC, result_of, run_sql, transaction
from tests.support.ports import free_ports
from tests.support.waiting import until

pytestmark = pytest.mark.services("postgres")

ADD = "UPDATE account SET cents = cents + 1"
FAIL = "DO $$ BEGIN RAISE SQLSTATE '{}'; END $$"
SERIALIZABLE = "SET TRANSACTION ISOLATION LEVEL SERIALIZABLE"
DISCONNECT = """
SELECT pg_terminate_backend(pid, 30000) FROM pg_locks
WHERE relation = 'account'::regclass AND mode = 'RowExclusiveLock'
"""


@pytest.fixture(autouse=True)
def balance(postgres, postgres_url):
    postgres.sql("CREATE TABLE account (cents int UNIQUE INITIALLY DEFERRED)", postgres_url)
    postgres.sql("INSERT INTO account VALUES (0)", postgres_url)
    return lambda: postgres.sql("SELECT cents FROM account", postgres_url)[0][0]


def step_of(url, driver, attempts, **options):
    """Return a step whose attempts each take a list of statements and functions."""

    @resource(scope="call")
    async def database():
        async with transaction(driver, url) as connection:
            yield connection

    @flow(transaction=database, **options)
    async def credit(db=needs(database)):
        for action in attempts.pop(0):
            await result_of(action(db) if callable(action) else run_sql(db, action))

    return credit


async def execute(url, step):
    async with DurableEngine(url, [step]) as engine:
        await engine.execute(step)


@pytest.mark.matrix("asyncpg", "scoped-session")
@pytest.mark.parametrize("driver", ALL)
async def test_conflicts_and_lost_connections_are_repeated(driver, balance, postgres, postgres_url):
    def disconnect(_):
        return asyncio.to_thread(postgres.sql, DISCONNECT, postgres_url)

    attempts = [
        [SERIALIZABLE, ADD, FAIL.format("40001")],
        [ADD, FAIL.format("40P01")],
        [ADD, disconnect, ADD],
        [ADD, disconnect],
        [ADD],
    ]
    await execute(postgres_url, step_of(postgres_url, driver, attempts))
    assert (attempts, balance()) == ([], 1)


@resource(scope="call")
def session():
    with SYNC["session"](os.environ["LEDGER_URL"]) as opened:
        yield opened


@flow(transaction=session, isolation="process")
def conflict_once(db=needs(session)):
    run_sql(db, ADD)
    if run_sql(db, "SELECT nextval('attempts')").scalar() == 1:
        run_sql(db, FAIL.format("40001"))


async def test_a_step_in_a_process_is_repeated(balance, postgres, postgres_url, monkeypatch):
    monkeypatch.setenv("LEDGER_URL", postgres_url)
    postgres.sql("CREATE SEQUENCE attempts", postgres_url)
    await execute(postgres_url, conflict_once)
    assert balance() == 1


async def test_a_server_that_is_down_is_a_transient_failure():
    (port,) = free_ports(1)
    for connect in (asyncpg.connect, psycopg.connect, psycopg2.connect):
        with pytest.raises((OSError, psycopg.Error, psycopg2.Error)) as raised:
            await result_of(connect(f"postgresql://holon@127.0.0.1:{port}/db"))
        assert is_transient(raised.value)
    assert not is_transient(ConnectionRefusedError("connection refused by the mail server"))


@pytest.mark.full
async def test_serializable_jobs_on_one_row_all_succeed(balance, postgres_url):
    step = step_of(postgres_url, "async-psycopg", [[SERIALIZABLE, ADD]] * 400)
    async with DurableEngine(postgres_url, [step]) as engine:
        await asyncio.gather(*(engine.execute(step) for _ in range(20)))
    assert balance() == 20


@pytest.mark.parametrize(("code", "runs"), [("40001", 3), ("22012", 1)])
async def test_a_lasting_error_fails_the_job(code, runs, postgres_url, monkeypatch):
    monkeypatch.setattr(receipts, "_ATTEMPTS_MAX", 3)
    attempts = [[FAIL.format(code)]] * runs
    with pytest.raises(psycopg.errors.lookup(code)):
        await execute(postgres_url, step_of(postgres_url, "psycopg", attempts))
    assert not attempts


async def test_the_first_step_at_another_address_can_set_its_isolation(balance, postgres_url):
    url = postgres_url.replace("127.0.0.1", "localhost")
    await execute(postgres_url, step_of(url, "psycopg", [[SERIALIZABLE, ADD]] * 2))
    assert balance() == 1


@pytest.mark.matrix
@pytest.mark.parametrize(
    ("driver", "set_level"),
    [
        ("psycopg", lambda db: db.set_isolation_level(psycopg.IsolationLevel.SERIALIZABLE)),
        ("psycopg", lambda db: db.set_read_only(True)),
        ("async-psycopg", lambda db: db.set_isolation_level(psycopg.IsolationLevel.SERIALIZABLE)),
        ("psycopg2", lambda db: db.set_session(isolation_level="SERIALIZABLE")),
        ("asyncpg", lambda db: db.transaction(isolation="serializable").start()),
        ("connection", lambda db: db.execution_options(isolation_level="SERIALIZABLE")),
    ],
)
async def test_a_setting_that_comes_too_late_points_to_the_resource(
    driver, set_level, postgres_url
):
    with pytest.raises(Exception, match="set this in the resource"):
        await execute(postgres_url, step_of(postgres_url, driver, [[set_level]]))


async def test_repeats_use_up_no_retries(balance, postgres_url):
    attempts = [[FAIL.format(code)] for code in ("40001", "40001", "22012", "40001")] + [[ADD]]
    await execute(postgres_url, step_of(postgres_url, "psycopg", attempts, retries=1))
    assert balance() == 1


async def test_a_cancellation_stops_the_repeats(postgres_url):
    attempts = [[FAIL.format("40001")]] * 50
    step = step_of(postgres_url, "psycopg", attempts)
    async with DurableEngine(postgres_url, [step]) as engine:
        job = await engine.submit(step)
        await until(lambda: len(attempts) < 48)
        await job.cancel()
        with pytest.raises(JobCancelled):
            await job
    assert attempts


@pytest.mark.parametrize("driver", ["async-psycopg", "asyncpg"])
async def test_a_transaction_block_is_a_savepoint(driver, balance, postgres_url):
    async def book(db):
        async with db.transaction():
            await db.execute(ADD)

    attempts = [[book, FAIL.format("40001")], [book]]
    await execute(postgres_url, step_of(postgres_url, driver, attempts))
    assert balance() == 1


@pytest.mark.matrix
@pytest.mark.parametrize("driver", ["session", "scoped-session", "async-session"])
@pytest.mark.parametrize("method", ["commit", "rollback"])
async def test_a_session_cannot_leave_the_transaction(driver, method, balance, postgres_url):
    step = step_of(postgres_url, driver, [[ADD, lambda db: getattr(db, method)()]])
    with pytest.raises(ConfigError, match="must not commit or roll back"):
        await execute(postgres_url, step)
    assert balance() == 0


@pytest.mark.parametrize(
    ("driver", "action", "is_logged"),
    [
        ("psycopg", lambda db: db.commit(), True),
        ("session", lambda db: db.begin_nested().commit(), False),
        ("connection", lambda db: db.execution_options(yield_per=5), False),
    ],
)
async def test_only_a_real_commit_is_logged(
    driver, action, is_logged, balance, postgres_url, caplog
):
    await execute(postgres_url, step_of(postgres_url, driver, [[ADD, action]]))
    assert (balance(), "must not commit" in caplog.text) == (1, is_logged)


async def test_a_constraint_that_fails_at_the_commit_raises_its_own_error(postgres_url):
    step = step_of(postgres_url, "session", [["INSERT INTO account VALUES (0)"]])
    with pytest.raises(sqlalchemy.exc.IntegrityError):
        await execute(postgres_url, step)


async def test_a_block_of_psycopg2_is_a_transaction_despite_autocommit(balance, postgres_url):
    @resource(scope="call")
    def database():
        with closing(psycopg2.connect(postgres_url)) as connection:
            connection.autocommit = True
            with connection:
                yield connection

    step = flow(lambda db=needs(database): run_sql(db, ADD), name="credit", transaction=database)
    await execute(postgres_url, step)
    assert balance() == 1


async def test_a_table_that_cannot_be_located_fails_the_step(postgres_url, monkeypatch):
    async def deny(_):
        raise ConfigError("permission denied")

    monkeypatch.setattr(
        PostgresStore, "known_table", property(lambda _: None, lambda *_: None), False
    )
    monkeypatch.setattr(PostgresStore, "shared_table", deny)
    with pytest.raises(ConfigError, match="permission denied"):
        await execute(postgres_url, step_of(postgres_url, "psycopg", []))


@pytest.mark.matrix("asyncpg", "scoped-session")
@pytest.mark.parametrize("driver", ALL)
async def test_a_conflict_after_a_commit_of_the_step_is_not_repeated(driver, balance, postgres_url):
    attempts = [[ADD, "COMMIT", FAIL.format("40001")], [ADD]]
    with pytest.raises(Exception, match="not repeated"):
        await execute(postgres_url, step_of(postgres_url, driver, attempts))
    assert balance() == 1


@flow(transaction=session, isolation="process")
def commit_and_conflict(db=needs(session)):
    for statement in (ADD, "COMMIT", FAIL.format("40001")):
        run_sql(db, statement)


async def test_a_commit_in_a_process_is_not_repeated(balance, postgres_url, monkeypatch):
    monkeypatch.setenv("LEDGER_URL", postgres_url)
    with pytest.raises(Exception, match="not repeated"):
        await execute(postgres_url, commit_and_conflict)
    assert balance() == 1


async def test_a_later_attempt_in_a_new_process_can_set_its_isolation(balance, postgres_url):
    url = postgres_url.replace("127.0.0.1", "localhost")
    attempts = [[lambda _: _checked_addresses.cache_clear(), FAIL.format("40001")]]
    await execute(postgres_url, step_of(url, "psycopg", attempts + [[SERIALIZABLE, ADD]] * 2))
    assert balance() == 1


async def test_a_step_that_is_not_idempotent_is_not_repeated(postgres_url):
    step = step_of(postgres_url, "psycopg", [[FAIL.format("40001")], []], idempotent=False)
    with pytest.raises(psycopg.errors.SerializationFailure):
        await execute(postgres_url, step)


async def test_a_server_that_is_read_only_for_a_switchover_fails_no_step(balance, postgres_url):
    url = f"{postgres_url}?target_session_attrs=read-write"
    settings = {"default_transaction_read_only": "on"}
    attempts = [
        ["SET TRANSACTION READ ONLY", ADD],
        [lambda _: psycopg.connect(url, options="-cdefault_transaction_read_only=on")],
        [lambda _: asyncpg.connect(url, server_settings=settings)],
        [ADD],
    ]
    await execute(postgres_url, step_of(postgres_url, "psycopg", attempts))
    assert balance() == 1


async def test_a_pool_that_still_leads_to_a_read_only_database_fails_no_step(balance, postgres_url):
    pool = [{}, {"dbname": "postgres", "options": "-cdefault_transaction_read_only=on"}]

    @resource(scope="call")
    def database():
        with psycopg.connect(postgres_url, **pool.pop()) as connection:
            yield connection

    @flow(transaction=database)
    def credit(db=needs(database)):
        db.execute(ADD)

    await execute(postgres_url, credit)
    assert (pool, balance()) == ([], 1)
