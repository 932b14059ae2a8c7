"""Jobs, entities and stored actors on a PostgreSQL with a real replica, or with a dead server."""

import asyncio
import random
import socket
from contextlib import AsyncExitStack, suppress
from functools import partial

import pytest

from holon_actors import (
    ActorError,
    ActorSystem,
    DurableEngine,
    Entity,
    blocking,
    flow,
    handler,
    transact,
)
from holon_actors.durable import StoreUnavailable
from holon_actors.storage import _store_threads
from holon_actors.storage.postgres_store import PostgresStore
from holon_actors.storage.store import ABSENT, Write
from tests.stored.audits import auditing, read_books
from tests.stored.kit import Account, Ledger
from tests.stored.ledgers import PURSES, Purse
from tests.support.services.postgres import running_postgres
from tests.support.waiting import until

pytestmark = [pytest.mark.services("postgres"), pytest.mark.full, pytest.mark.timeout(180)]

WAITING = "SELECT pid FROM pg_stat_activity WHERE wait_event = 'SyncRep'"
CONNECTIONS = "SELECT 1 FROM pg_stat_activity WHERE application_name = 'holon'"


@pytest.fixture
def servers(_shared_postgres):
    """Return a primary and its synchronous replica."""
    with running_postgres("fsync=off") as primary, running_postgres("fsync=off") as replica:
        replica.become_copy_of(primary, is_standby=True)
        set_standbys(primary, "*")
        yield primary, replica


def set_standbys(primary, names):
    primary.sql(f"ALTER SYSTEM SET synchronous_standby_names = '{names}'")
    primary.sql("SELECT pg_reload_conf()")


def list_both(first, second):
    return first.url.replace(first.address, f"{first.address},{second.address}")


@flow
async def echo(cents: int) -> int:
    return cents


class Wallet(Entity[Ledger]):
    @handler
    def add(self, cents: int) -> None:
        self.state.cents += cents


async def open_stored_actor(stack, url):
    system = await stack.enter_async_context(ActorSystem("bank", ask_timeout=120))
    system.cluster.host(Account, store=url)
    return partial(system.cluster.ref(Account, "ada").ask, Account.add(1))


async def open_jobs(stack, url):
    client = await stack.enter_async_context(DurableEngine(url))
    return partial(client.submit, echo, 1)


async def open_blocking_jobs(stack, url):
    client = stack.enter_context(blocking.DurableEngine(url))
    return partial(asyncio.to_thread, client.submit, echo, 1)


async def open_entity(stack, url):
    client = await stack.enter_async_context(DurableEngine(url))
    return partial(client.ref(Wallet, "ada").send, Wallet.add(1))


@pytest.mark.parametrize(
    "open_writer", [open_stored_actor, open_jobs, open_blocking_jobs, open_entity]
)
async def test_a_commit_that_the_synchronous_replica_lacks_is_not_confirmed(servers, open_writer):
    primary, replica = servers
    async with AsyncExitStack() as stack:
        write = await open_writer(stack, primary.url)
        await write()
        replica.stop()
        writing = asyncio.ensure_future(write())
        await until(lambda: primary.sql(WAITING))
        ((first_pid,),) = primary.sql(WAITING)

        # The commit is now visible on the primary, so its retry is rejected.
        primary.sql(f"SELECT pg_terminate_backend({first_pid})")
        await until(lambda: writing.done() or primary.sql(WAITING) not in ([], [(first_pid,)]))
        is_confirmed_early = writing.done()
        replica.start()
        await writing
    assert not is_confirmed_early
    assert primary.sql("SELECT 1 FROM holon_rows WHERE key = '\\x00'") == []


async def test_a_cancelled_wait_for_the_replica_confirms_nothing(servers):
    primary, replica = servers
    async with AsyncExitStack() as stack:
        write = await open_stored_actor(stack, primary.url)
        await write()
        replica.stop()
        writing = asyncio.ensure_future(write())
        waits = WAITING.replace("SELECT pid", "SELECT pid, query_start")
        await until(lambda: primary.sql(waits))
        first_wait = primary.sql(waits)
        primary.sql(f"SELECT pg_cancel_backend({first_wait[0][0]})")
        await until(lambda: writing.done() or primary.sql(waits) not in ([], first_wait))
        is_confirmed_early = writing.done()
        replica.start()
        assert (await writing, is_confirmed_early) == (2, False)


async def test_a_failover_to_a_lagging_replica_is_logged_and_the_key_goes_on(servers, caplog):
    primary, replica = servers
    async with ActorSystem("bank", ask_timeout=60) as system:
        system.cluster.host(Account, store=list_both(primary, replica))
        account = system.cluster.ref(Account, "ada")
        await account.ask(Account.add(1))
        replica.stop()
        set_standbys(primary, "")
        assert await account.ask(Account.add(10)) == 11

        primary.kill()
        replica.start()
        replica.sql("SELECT pg_promote()")
        with suppress(ActorError):  # The key finds that the store lacks its last write.
            await account.ask(Account.add(100))
        assert await account.ask(Account.add(1_000)) == 1_001
    assert "may have gone back in time" in caplog.text
    assert "another writer" not in caplog.text


@pytest.mark.parametrize("is_lagging", [False, True])
async def test_the_books_balance_at_every_moment_of_a_failover(servers, is_lagging):
    """Each second pair of transfers has the first purse, which is a hot key."""
    primary, replica = servers
    url = list_both(primary, replica)
    done = []

    async def transfer_there_and_back(system, name):
        rng = random.Random(name)
        for number in range(20):
            keys = [PURSES[0], rng.choice(PURSES[1:])] if number % 2 else rng.sample(PURSES, 2)
            one, other = (system.cluster.ref(Purse, key) for key in keys)
            for cents in (1, -1):
                asks = (one, Purse.add(-cents)), (other, Purse.add(cents))
                while True:
                    with suppress(ActorError, StoreUnavailable):
                        done.append(await transact(*asks, id=f"{name}/{number}/{cents}"))
                        break

    async with AsyncExitStack() as stack:
        sums = await stack.enter_async_context(auditing(url))
        callers = []
        for name in "ab":
            system = await stack.enter_async_context(ActorSystem(name, bind="tcp://127.0.0.1:0"))
            system.cluster.host(Purse, store=url)
            callers += [transfer_there_and_back(system, f"{name}{number}") for number in range(4)]
        transfers = asyncio.gather(*callers)
        await until(lambda: len(done) > 40 and sums)
        if is_lagging:
            await asyncio.to_thread(replica.stop)
            set_standbys(primary, "")
            await until(lambda: len(done) > 80)
        primary.kill()
        replica.ensure_running()
        set_standbys(replica, "")
        replica.sql("SELECT pg_promote()")
        await transfers
    assert set(sums) == {0}
    cents, change_count = await read_books(replica.url)
    assert cents == 0
    assert change_count < 2 * len(done) if is_lagging else change_count == 2 * len(done)


async def test_a_silent_first_server_is_tried_only_while_no_other_works(postgres, monkeypatch):
    def count_attempts():
        count = 0
        with suppress(BlockingIOError):
            while True:
                silent.accept()[0].close()
                count += 1
        return count

    async def commit(key):
        assert await store.commit([Write(key, ABSENT, 1, b"")]) == [True]

    with socket.create_server(("127.0.0.1", 0)) as silent:
        silent.setblocking(False)
        addresses = f"127.0.0.1:{silent.getsockname()[1]},{postgres.address}"
        url = postgres.new_database().replace(postgres.address, addresses)
        store = PostgresStore(f"{url}?connect_timeout=2")
        try:
            with monkeypatch.context() as patch:
                patch.setattr(_store_threads, "_IDLE_S", 0.05)
                await commit(b"first")
                assert count_attempts() == 1
                await until(lambda: not postgres.sql(CONNECTIONS))
            await commit(b"after a quiet time")
            assert count_attempts() == 0

            postgres.restart()
            await commit(b"after the end of a connection")
            assert count_attempts() == 1
        finally:
            store.close()
