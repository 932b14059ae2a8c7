"""`transact` on real stores, with their tables and constraints."""

import asyncio
from contextlib import AsyncExitStack, suppress
from itertools import permutations
from unittest import mock

import psycopg
import pytest
import sqlalchemy as sa

from holon_actors import ActorSystem, Rejected, RowRefused, transact
from holon_actors.stored.joint import doubt
from holon_actors.viz import TraceRecorder
from tests.stored.kit import Account, Payer
from tests.stored.ledgers import Purse
from tests.support.services.postgres import running_pgbouncer
from tests.support.waiting import until

pytestmark = pytest.mark.system

PATIENT = {"ask_timeout": 120, "bind": "tcp://127.0.0.1:0"}
BOOKS = "SELECT key, cents FROM holon_state_purse ORDER BY key"
WAITING = "SELECT FROM pg_locks WHERE relation = 'holon_state_purse'::regclass AND NOT granted"
WAITERS = """SELECT virtualtransaction FROM pg_locks WHERE NOT granted AND pid IN
             (SELECT pid FROM pg_locks WHERE relation = 'holon_rows'::regclass) ORDER BY 1"""
LIMITS = {
    "sqlite": """CREATE TRIGGER ceiling BEFORE UPDATE ON holon_state_purse WHEN NEW.cents > 10
                 BEGIN SELECT RAISE(ABORT, 'too rich'); END""",
    "postgresql": "ALTER TABLE holon_state_purse ADD CHECK (cents <= 10)",
}


def run_sql(url, statement):
    is_postgres = url.startswith("postgresql:")
    address = url.replace(":", "+psycopg:", 1) if is_postgres else f"sqlite:///{url}"
    database = sa.create_engine(address, poolclass=sa.NullPool)
    with database.begin() as connection:
        result = connection.execute(sa.text(statement))
        return result.all() if result.returns_rows else None


async def start_hosts(stack, url):
    for name in "ab":
        system = await stack.enter_async_context(ActorSystem(name, **PATIENT))
        system.cluster.host(Purse, store=url)
    return system.cluster


async def start_leader_and_peer(stack, url, *classes_of_peer):
    """The host of `Account` leads, as that name comes first. Only a peer ever fences."""
    for name, classes in (("leader", [Account]), ("peer", classes_of_peer)):
        system = await stack.enter_async_context(ActorSystem(name, **PATIENT))
        for cls in classes:
            system.cluster.host(cls, store=url)
    return system.cluster


def move(keys, payer, payee, cents, **options):
    debit = keys.ref(Purse, payer), Purse.add(-cents)
    return transact(debit, (keys.ref(Purse, payee), Purse.add(cents)), **options)


async def transfer_in_all_directions(url):
    expected = dict.fromkeys("abcde", 0)

    async def pay(payer, payee, cents):
        with suppress(Rejected):
            await move(keys, payer, payee, cents, id=f"{payer}{payee}")
            await move(keys, payer, payee, cents, id=f"{payer}{payee}")
            expected[payer] -= cents
            expected[payee] += cents

    async with AsyncExitStack() as stack:
        keys = await start_hosts(stack, url)
        pairs = enumerate(permutations(expected, 2), 1)
        await asyncio.gather(*(pay(*pair, cents) for cents, pair in pairs))
    assert dict(run_sql(url, BOOKS)) == expected


async def test_transfers_in_all_directions_count_once(store_url):
    await transfer_in_all_directions(store_url)


@pytest.mark.services("postgres")
async def test_transfers_count_once_behind_pgbouncer(postgres, postgres_url):
    with running_pgbouncer(postgres) as bouncer:
        await transfer_in_all_directions(bouncer.url_of(postgres_url.rpartition("/")[2]))


@pytest.mark.parametrize(("payer", "payee"), ["ab", "ba"])
async def test_a_row_that_a_constraint_refuses_changes_no_key(store_url, payer, payee):
    async with AsyncExitStack() as stack:
        keys = await start_hosts(stack, store_url)
        await move(keys, payer, payee, 5)
        run_sql(store_url, LIMITS["postgresql" if "://" in store_url else "sqlite"])
        with pytest.raises(RowRefused):
            await move(keys, payer, payee, 6)
        await move(keys, payer, payee, 1)
    assert dict(run_sql(store_url, BOOKS)) == {payer: -6, payee: 6}


@pytest.mark.services("postgres")
async def test_a_lock_on_the_table_of_a_later_key_holds_up_no_other_key(postgres_url, caplog):
    async with ActorSystem("bank", **PATIENT) as system:
        for cls in (Account, Purse):
            system.cluster.host(cls, store=postgres_url)
        ada, bob = (system.cluster.ref(Account, key) for key in ("ada", "bob"))
        asks = (ada, Account.add(-1)), (system.cluster.ref(Purse, "a"), Purse.add(1))
        await transact(*asks)
        with psycopg.connect(postgres_url) as migration:
            migration.execute("LOCK holon_state_purse")
            paying = asyncio.create_task(transact(*asks))
            await until(lambda: migration.execute(WAITING).fetchall())
            assert await bob.ask(Account.add(3)) == 3
            assert "lock timeout" not in caplog.text
        assert await paying == (-2, None)


@pytest.mark.services("postgres")
async def test_a_fence_behind_a_locked_row_holds_up_no_other_key(postgres_url):
    async with AsyncExitStack() as stack:
        keys = await start_leader_and_peer(stack, postgres_url, Payer, Purse)
        bob = keys.ref(Payer, "bob")
        asks = (keys.ref(Account, "ada"), Account.add(-1)), (keys.ref(Purse, "a"), Purse.add(1))
        await transact(*asks)
        with psycopg.connect(postgres_url) as report:
            report.execute("SELECT FROM holon_state_purse FOR UPDATE")
            paying = asyncio.create_task(transact(*asks))
            await until(lambda: len(report.execute(WAITERS).fetchall()) == 2)
            waiters = report.execute(WAITERS).fetchall()
            assert await bob.ask(Account.add(3)) == 3
            assert report.execute(WAITERS).fetchall() == waiters
        assert await paying == (-2, None)


@pytest.mark.services("postgres")
async def test_a_fence_without_a_table_needs_no_free_connection(postgres, postgres_url, caplog):
    may_commit = asyncio.Event()

    def choose_late_writer(key, _joined):
        async def commit(write):
            await may_commit.wait()
            return await key.services.writer.write(write)

        def begin_commit(write, on_done):
            task = asyncio.create_task(commit(write))
            task.add_done_callback(on_done)
            return task

        return mock.Mock(failed_commits=0, write=begin_commit)

    async with AsyncExitStack() as stack:
        keys = await start_leader_and_peer(stack, postgres_url, Payer)
        asks = [(keys.ref(cls, "ada"), Account.add(1)) for cls in (Account, Payer)]
        await transact(*asks)
        postgres.sql(f"ALTER DATABASE {postgres_url.rpartition('/')[2]} ALLOW_CONNECTIONS false")
        with mock.patch.object(doubt, "_choose_writer", choose_late_writer):
            paying = asyncio.create_task(transact(*asks))
            await until(lambda: "gives up a transaction" in caplog.text)
            may_commit.set()
            assert await paying == (2, 2)


async def test_each_span_has_the_name_of_the_users_handler():
    async with ActorSystem("bank") as system:
        system.cluster.host(Purse, store=":memory:")
        with TraceRecorder(system, sample=1) as recorder:
            await move(system.cluster, "a", "b", 5)
    assert [span.name for span in recorder.spans] == ["Purse Purse.add"] * 2
