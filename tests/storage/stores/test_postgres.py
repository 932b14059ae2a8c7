"""The PostgreSQL store with wrong settings, a server that fails, and PgBouncer."""

from __future__ import annotations

import asyncio
import threading
from contextlib import ExitStack, contextmanager
from operator import methodcaller

import psycopg
import pytest

from holon_actors.errors import ConfigError
from holon_actors.storage import _postgres_wire, _store_threads, postgres_store
from holon_actors.storage.store import Range, Row, StoreFailure, Write
from tests.storage.stores.kit import (
    all_fail,
    increment,
    insert,
    keys_of,
    opened,
    rows_of,
    single,
    whole_text,
)
from tests.support.ports import free_ports
from tests.support.services.postgres import PASSWORD, running_pgbouncer
from tests.support.services.server import ServiceMissing, skip_or_fail
from tests.support.waiting import until

pytestmark = pytest.mark.services("postgres")

UPDATE_A = Write(b"a", 1, 2, b"new", [(b"b", b"")])


@pytest.fixture
def sql(postgres, postgres_url):
    return lambda statement: postgres.sql(statement, postgres_url)


@pytest.fixture
async def store(postgres_url):
    """A store with the row "a", and both of its connections."""
    with opened(postgres_url) as store:
        await increment(store, b"a")
        yield store


@pytest.fixture
def bouncer(postgres):
    try:
        with running_pgbouncer(postgres) as bouncer:
            yield bouncer
    except ServiceMissing as error:
        skip_or_fail(error)


@contextmanager
def locking(url, key):
    """Lock a row in a transaction, which the end of the block aborts."""
    connection = psycopg.connect(url)
    try:
        connection.execute("SELECT FROM holon_rows WHERE key = %s FOR UPDATE", [key])
        yield connection
    finally:
        connection.close()


async def blocked_commit(store, sql, *writes):
    """Start a commit, and return its task when it waits for a lock in the server."""
    task = asyncio.ensure_future(store.commit(writes))
    await until(lambda: sql("SELECT 1 FROM pg_locks WHERE NOT granted"))
    return task


async def error_of(url, kind=ConfigError, **options):
    with opened(url, **options) as store, pytest.raises(kind) as raised:
        await store.commit([insert(b"new")])
    assert PASSWORD not in whole_text(raised.value)
    assert raised.value.__context__ is None
    return str(raised.value)


async def test_a_wrong_login_database_or_option_is_a_config_error(postgres):
    url = postgres.url
    assert "password authentication failed" in await error_of(url.replace("@", "x@"))
    assert "no password supplied" in await error_of(url.replace(f":{PASSWORD}", ""))
    assert 'database "nope" does not exist' in await error_of(postgres.url_of("nope"))
    assert "invalid sslmode value" in await error_of(f"{url}?sslmode=perhaps")
    assert "connect_timeout" in await error_of(f"{url}?connect_timeout=soon")
    assert "no schema has been selected" in await error_of(f"{url}?options=-csearch_path%3Dnope")


async def test_a_closed_port_is_a_failure_and_the_next_host_is_tried(postgres, postgres_url):
    closed = f"127.0.0.1:{free_ports(1)[0]}"
    assert "refused" in await error_of(postgres_url.replace(postgres.address, closed), StoreFailure)
    with opened(postgres_url.replace("@", f"@{closed},")) as store:
        assert await store.commit([insert(b"a")]) == [True]


async def test_a_user_needs_privileges_to_create_a_store_but_few_to_use_it(sql, postgres_url):
    user = postgres_url.rpartition("/")[2]
    sql(f"CREATE USER {user} PASSWORD '{PASSWORD}'; REVOKE CREATE ON SCHEMA public FROM public")
    url = postgres_url.replace("//holon:", f"//{user}:")
    assert "permission denied" in await error_of(url)
    with opened(postgres_url) as owner, opened(url) as store:
        await rows_of(owner)
        sql(f"GRANT SELECT, INSERT, UPDATE, DELETE ON holon_rows TO {user}")
        sql(f"GRANT SELECT ON holon_format TO {user}")
        await increment(store, b"a")
        assert await keys_of(owner) == [b"a"]


async def test_a_database_can_hold_foreign_tables_and_a_store_in_each_schema(sql, postgres_url):
    sql("CREATE TABLE customers (name text); CREATE SCHEMA other")
    in_other = f"{postgres_url}?options=-csearch_path%3Dother"
    with opened(postgres_url) as one, opened(in_other) as two:
        await increment(one, b"1")
        await increment(two, b"2")
        assert (await keys_of(one), await keys_of(two)) == ([b"1"], [b"2"])


async def test_without_create_no_table_is_created(sql, postgres_url):
    assert "there is no store" in await error_of(postgres_url, create=False)
    assert sql("SELECT 1 FROM pg_tables WHERE schemaname = 'public'") == []


async def test_a_newer_format_and_a_missing_table_are_refused(store, sql, postgres_url):
    sql("UPDATE holon_format SET format = 2, since_version = '9.1.0'")
    assert "has format 2, which needs Holon 9.1.0 or newer" in await error_of(postgres_url)
    sql("DROP TABLE holon_format")
    assert "only some of the tables" in await error_of(postgres_url)


async def test_a_restore_of_only_the_tables_is_a_store(store, sql):
    sql("DROP FUNCTION holon_read_1, holon_commit_1")
    store.close()
    assert await keys_of(store) == [b"a"]


@pytest.mark.parametrize("end", ["stop", "kill"])
async def test_a_commit_that_the_end_of_the_server_interrupts_fails_and_can_be_repeated(
    store, sql, postgres, postgres_url, end
):
    # A lock would not do: the server may end its holder first, and then the commit succeeds.
    sql("""
        CREATE FUNCTION never_return() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN PERFORM pg_sleep('infinity'); END $$;
        CREATE CONSTRAINT TRIGGER at_commit AFTER UPDATE ON holon_rows
        INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION never_return()
    """)
    commit = asyncio.ensure_future(store.commit([insert(b"0"), UPDATE_A]))
    await until(lambda: sql("SELECT 1 FROM pg_stat_activity WHERE wait_event = 'PgSleep'"))
    assert await keys_of(store) == [b"a"]  # a read does not wait for it
    getattr(postgres, end)()
    await all_fail(commit)
    postgres.start()
    with psycopg.connect(postgres_url) as connection:
        connection.execute("DROP TRIGGER at_commit ON holon_rows")
    assert await rows_of(store) == [Row(b"a", 1, b"")]  # at once, in spite of its old connection
    assert await store.commit([insert(b"0"), UPDATE_A]) == [True, True]


async def test_a_frozen_server_fails_all_waiting_operations(store, postgres, monkeypatch):
    with monkeypatch.context() as patch:
        for module in (postgres_store, _store_threads):
            patch.setattr(module, "TIMEOUT_S", 0.4)
        postgres.freeze()
        messages = await all_fail(store.commit([UPDATE_A]), *(rows_of(store) for _ in range(500)))
    assert all("no response" in message for message in messages)
    postgres.thaw()
    await store.commit([UPDATE_A])  # it or the first one is applied
    assert await rows_of(store) == [Row(b"a", 2, b"new"), Row(b"b", 2, b"")]


async def test_close_does_not_wait_for_a_frozen_server(store, postgres):
    postgres.freeze()
    commit = asyncio.ensure_future(store.commit([UPDATE_A]))
    await asyncio.sleep(0)
    store.close()
    assert "closed before the server responded" in (await all_fail(commit))[0]


async def test_a_commit_is_sent_without_its_thread_and_a_cancelled_one_keeps_its_response(
    store, sql, monkeypatch
):
    may_serve = threading.Event()
    serve = _store_threads._Worker._serve
    monkeypatch.setattr(
        _store_threads._Worker, "_serve", lambda *given: may_serve.wait() and serve(*given)
    )
    monkeypatch.setattr(_store_threads._Worker, "_maintain", lambda worker: None)
    store.close()  # so that a new thread, which is idle between its requests, takes over
    may_serve.set()
    await store.commit([insert(b"0")])
    may_serve.clear()
    try:
        first, second = (asyncio.ensure_future(store.commit([UPDATE_A])) for _ in range(2))
        await until(lambda: sql("SELECT 1 FROM holon_rows WHERE key = 'b'"))
        first.cancel()
    finally:
        may_serve.set()
    assert await second == [False]


async def test_the_event_loop_takes_the_answer_of_a_commit_without_the_thread(store, monkeypatch):
    store.close()  # so that a new thread, which does nothing between its requests, takes over
    monkeypatch.setattr(_store_threads._Worker, "_maintain", lambda worker: None)
    await store.commit([insert(b"0")])
    assert await store.commit([insert(b"0"), UPDATE_A]) == [False, True]


async def test_a_sent_commit_whose_caller_has_left_still_times_out(store, postgres, monkeypatch):
    await store.commit([insert(b"0")])
    monkeypatch.setattr(postgres_store, "TIMEOUT_S", 0.4)
    writer = store._workers["writer"]
    postgres.freeze()
    commit = asyncio.ensure_future(store.commit([UPDATE_A]))
    await asyncio.sleep(0)
    commit.cancel()
    await until(lambda: writer.is_idle)
    assert writer._connection is None
    postgres.thaw()


async def test_the_commits_behind_a_sent_one_that_times_out_fail_without_a_new_connection(
    store, postgres, monkeypatch
):
    store.close()  # so that a new thread, which is idle between its requests, takes over
    monkeypatch.setattr(_store_threads._Worker, "_maintain", lambda worker: None)
    await store.commit([insert(b"0")])
    for module in (postgres_store, _store_threads):
        monkeypatch.setattr(module, "TIMEOUT_S", 0.4)
    monkeypatch.setattr(store._workers["writer"], "_connect", None)
    postgres.freeze()
    try:
        messages = await all_fail(*(store.commit([UPDATE_A]) for _ in range(2)))
    finally:
        postgres.thaw()
    assert messages[0] == messages[1]


async def test_threads_that_share_a_store_each_get_the_responses_of_their_own_commits(store):
    async def write(name):
        for number in range(150):
            key = b"%d-%d" % (name, number)
            direct = store.run_here(methodcaller("commit_one", insert(key)))
            writes = [insert(key), *(insert(key + b"+" * at) for at in range(1, 4 * name))]
            assert await store.commit(writes) == [direct is None] + [True] * (len(writes) - 1)
            if number % 7 == 0:
                abandoned = asyncio.ensure_future(store.commit([insert(key)]))
                await asyncio.sleep(0)
                abandoned.cancel()

    await asyncio.gather(*(asyncio.to_thread(asyncio.run, write(name)) for name in range(4)))


async def test_a_deadlock_is_retried(store, sql, postgres_url):
    await store.commit([insert(b"b")])
    with locking(postgres_url, b"b") as other:
        other.execute("SET deadlock_timeout = '1h'")  # so that the commit is the victim
        commit = await blocked_commit(store, sql, UPDATE_A)
        other.execute("SELECT FROM holon_rows WHERE key = 'a' FOR UPDATE")
    assert await commit == [True]


async def test_the_defaults_of_a_database_do_not_weaken_commits(sql, postgres_url):
    alter = f"ALTER DATABASE {postgres_url.rpartition('/')[2]} SET"
    sql(f"{alter} synchronous_commit = off; {alter} default_transaction_isolation = serializable")
    with ExitStack() as stack:
        stores = [stack.enter_context(opened(postgres_url)) for _ in range(3)]
        await rows_of(stores[0])
        sql("""
            CREATE FUNCTION check_sync() RETURNS trigger LANGUAGE plpgsql AS $$
            BEGIN ASSERT current_setting('synchronous_commit') = 'on'; RETURN NULL; END $$;
            CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT OR UPDATE ON holon_rows
            INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION check_sync()
        """)
        await asyncio.gather(*(increment(store, b"n") for store in stores * 5))
        assert await rows_of(stores[0]) == [Row(b"n", 15, b"")]


async def test_an_error_at_the_end_of_the_transaction_fails_the_commit(store, sql):
    sql("""
        CREATE FUNCTION no_space() RETURNS trigger LANGUAGE plpgsql AS $$
        BEGIN RAISE disk_full; END $$;
        CREATE CONSTRAINT TRIGGER at_commit AFTER INSERT ON holon_rows
        INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION no_space()
    """)
    assert "disk_full" in (await all_fail(store.commit([UPDATE_A])))[0]
    sql("DROP TRIGGER at_commit ON holon_rows")
    assert await store.commit([UPDATE_A]) == [True]


async def test_a_standby_is_not_used_until_it_is_promoted(store, sql, postgres):
    postgres.stop()
    (postgres.folder / "data" / "standby.signal").touch()
    postgres.start()
    try:
        with pytest.raises(psycopg.Error, match="standby"):
            sql("SELECT holon_read_1('{}', '{}', '{}', '{}')")  # as behind a pooler
        messages = await all_fail(rows_of(store), store.commit([UPDATE_A]))
        assert all("standby" in message for message in messages)
    finally:
        postgres.sql("SELECT pg_promote()")
    assert await store.commit([UPDATE_A]) == [True]


async def test_a_batch_that_is_split_for_its_size_has_the_same_result(store, monkeypatch):
    monkeypatch.setattr(postgres_store, "_STATEMENT_BYTES_MAX", 1)
    batch = [insert(b"z", clears=[(b"", b"zz")]), insert(b"a"), insert(b"c", puts=[(b"d", b"")])]
    assert await store.commit(batch) == [True, False, True]
    assert await keys_of(store) == [b"a", b"c", b"d", b"z"]


async def test_no_operation_scans_the_table_even_if_it_was_planned_when_empty(postgres_url, sql):
    counters = "SELECT seq_scan, n_tup_del FROM pg_stat_user_tables WHERE relname = 'holon_rows'"
    with opened(postgres_url) as store:
        await rows_of(store)
        sql("VACUUM ANALYZE holon_rows")
        await increment(store, b"a")
        await store.read([single(b"a"), Range(b"", b"z", 5, True)], [Range(b"", b"z")])
        await store.commit([UPDATE_A._replace(deletes=[b"c"], clears=[(b"d", b"e")])])
        await store.commit([Write(b"a", 2, 3, None)])
    others = "SELECT 1 FROM pg_stat_activity WHERE application_name = 'holon'"
    # A connection reports its counts when it ends.
    await until(lambda: not sql(others) and sql(counters)[0][1])
    assert sql(counters) == [(1, 1)]  # the scan that has built the index


async def test_more_stores_than_server_connections_work_through_pgbouncer(postgres_url, bouncer):
    url = bouncer.url_of(postgres_url.rpartition("/")[2])
    with ExitStack() as stack:
        stores = [stack.enter_context(opened(url)) for _ in range(4)]
        await asyncio.gather(*(increment(store, b"n") for store in stores * 5))
        assert await rows_of(stores[0]) == [Row(b"n", 20, b"")]
    assert "authentication failed" in await error_of(url.replace("@", "x@"))
    assert "does not exist" in await error_of(bouncer.url_of("nope"))


async def test_concurrent_reads_share_statements_and_get_their_own_rows(
    store, postgres, monkeypatch
):
    keys = [b"key %d" % number for number in range(100)]
    await store.commit([insert(key, key) for key in keys])
    statements = []
    read = postgres_store._Connection.read

    def counting_read(connection, ranges, counted):
        statements.append(ranges)
        return read(connection, ranges, counted)

    monkeypatch.setattr(postgres_store._Connection, "read", counting_read)
    postgres.freeze()
    reads = asyncio.gather(*(rows_of(store, single(key)) for key in keys))
    await until(lambda: statements)
    postgres.thaw()
    assert await reads == [[Row(key, 1, key)] for key in keys]
    assert len(statements) <= 5


async def test_a_server_is_not_silent_while_the_kernel_delivers_bytes(store, postgres, monkeypatch):
    polls = []

    def count_shrinking_bytes(_descriptor):
        polls.append(None)
        return 1_000_000 - len(polls)

    monkeypatch.setattr(_postgres_wire, "count_unsent_bytes", count_shrinking_bytes)
    monkeypatch.setattr(_postgres_wire, "_POLL_MS", 1)
    monkeypatch.setattr(_postgres_wire, "TIMEOUT_S", 0.01)
    postgres.freeze()
    commit = asyncio.ensure_future(store.commit([insert(b"large", bytes(16_000_000))]))
    await until(lambda: len(polls) > 100 or commit.done())
    postgres.thaw()
    assert await commit == [True]


def test_the_connect_timeout_of_the_environment_outranks_the_default(monkeypatch):
    assert postgres_store.options_of("postgresql://db/shop")["connect_timeout"] == 10
    monkeypatch.setenv("PGCONNECT_TIMEOUT", "3")
    assert "connect_timeout" not in postgres_store.options_of("postgresql://db/shop")


@pytest.mark.parametrize(
    ("query", "address", "expected"),
    [
        ("host=a,b,c&port=1,2,3", ("c", 3), {"host": "c,a,b", "port": "3,1,2"}),
        ("host=a,a&port=1,2", ("a", 2), {"host": "a,a", "port": "2,1"}),
        ("host=a,b&port=1", ("b", 1), {"host": "b,a", "port": "1"}),
        ("host=a,b&hostaddr=::1,::2", ("b", 5432), {"host": "b,a", "hostaddr": "::2,::1"}),
        ("hostaddr=::1,::2", ("::2", 5432), {"hostaddr": "::2,::1"}),
        ("host=a,b", ("c", 5432), {"host": "a,b"}),
    ],
)
def test_the_working_server_comes_first_in_all_lists_of_an_address(query, address, expected):
    options = psycopg.conninfo.conninfo_to_dict(f"postgresql://?{query}")
    assert postgres_store.put_server_first(options, (*address, "db")) == expected


@pytest.mark.parametrize(
    ("first_attempt", "is_refusal"),
    [
        ("connection to server at db failed: SSL SYSCALL error: EOF detected ", False),
        ('connection to server at db failed: FATAL: password authentication failed for "a" ', True),
        ("", True),
    ],
)
def test_the_refusal_of_an_attempt_without_tls_counts_only_by_itself(first_attempt, is_refusal):
    second_attempt = "connection to server at db failed: FATAL: no pg_hba.conf entry, no encryption"
    text = f"connection failed: {first_attempt}{second_attempt}"
    assert postgres_store._is_refusal(text) == is_refusal
