"""How a store in PostgreSQL is created and found: its SQL, its schema, and limited roles."""

from __future__ import annotations

import asyncio
import subprocess
import threading
from urllib.parse import quote

import psycopg
import pytest
from click.testing import CliRunner

from holon_actors import flow, resource
from holon_actors.cli.commands.store import command
from holon_actors.durable import DurableEngine
from holon_actors.durable.admin import StoreCopy
from holon_actors.errors import ConfigError
from holon_actors.storage._postgres_setup import Setup
from holon_actors.storage.addresses import address_of, store_at
from tests.storage.stores.kit import increment, insert, keys_of, opened
from tests.support.services.postgres import PASSWORD, running_pgbouncer
from tests.support.services.server import ServiceMissing, skip_or_fail
from tests.support.waiting import until

pytestmark = pytest.mark.services("postgres")

ODD = "Jö b's\"; $holon$ %s $1 {0} :x \\,.& holon_rows"
STORES = "SELECT schemaname FROM pg_tables WHERE tablename = 'holon_rows' ORDER BY 1"
BAN = """
CREATE SEQUENCE public.attempts;
CREATE FUNCTION ban() RETURNS event_trigger LANGUAGE plpgsql SECURITY DEFINER AS $$
BEGIN PERFORM nextval('public.attempts'); RAISE 'no DDL today'; END $$;
CREATE EVENT TRIGGER ban ON ddl_command_start EXECUTE FUNCTION ban()
"""


@pytest.fixture
def sql(postgres, postgres_url):
    return lambda statement: postgres.sql(statement, postgres_url)


@pytest.fixture
def limited(sql, postgres_url):
    """The URL of a role that gets privileges on the rows of all new tables."""
    user = postgres_url.rpartition("/")[2]
    sql(f"CREATE USER {user} PASSWORD '{PASSWORD}'")
    sql(f"ALTER DEFAULT PRIVILEGES GRANT SELECT, INSERT, UPDATE, DELETE ON TABLES TO {user}")
    return postgres_url.replace("//holon:", f"//{user}:")


@pytest.fixture
def pooled(postgres, postgres_url):
    try:
        with running_pgbouncer(postgres) as bouncer:
            yield bouncer.url_of(postgres_url.rpartition("/")[2])
    except ServiceMissing as error:
        skip_or_fail(error)


def script(*options):
    return CliRunner().invoke(command, ["schema", *options], catch_exceptions=False).output


def leave_search_path(pooled, path):
    with psycopg.connect(pooled) as one, psycopg.connect(pooled) as two:
        for connection in (one, two):
            connection.execute("SELECT set_config('search_path', %s, false)", [path])


async def use(url):
    with opened(url) as store:
        await store.commit([insert(b"%d" % number) for number in range(20)])
        assert len(await keys_of(store)) == 20


async def rejects(url, message):
    with pytest.raises(ConfigError, match=message):
        await use(url)


async def test_after_the_script_table_privileges_are_enough_and_no_ddl_is_tried(sql, limited):
    sql("ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC")
    sql(script())
    sql(BAN)
    sql(script())
    await use(limited)
    assert sql("SELECT is_called FROM attempts") == [(False,)]
    sql("DROP EVENT TRIGGER ban; REVOKE EXECUTE ON FUNCTION holon_commit_many_1 FROM PUBLIC")
    await use(limited)
    sql("REVOKE EXECUTE ON FUNCTION holon_read_1 FROM PUBLIC")
    await rejects(limited, "permission denied for function holon_read_1")


async def test_psql_applies_the_script_twice_and_keeps_its_search_path(postgres, postgres_url, sql):
    psql = [postgres.programs / "psql", "-XqAt1", "-vON_ERROR_STOP=1", "-f-", postgres_url]
    given = (script("--schema", ODD) * 2 + "SHOW search_path").encode()
    printed = await asyncio.to_thread(subprocess.check_output, psql, input=given)
    assert printed == b'"$user", public\n'
    await use(f"{postgres_url}?create=false&schema={quote(ODD)}")
    assert sql(STORES) == [(ODD,)]


@pytest.mark.parametrize("options", [(), ("--schema", "jobs")])
async def test_several_clients_can_apply_the_script_at_once(sql, options):
    text = script(*options)
    await asyncio.gather(*(asyncio.to_thread(sql, text) for _ in range(4)))
    assert len(sql(STORES)) == 1


async def test_an_older_store_works_as_it_is_and_the_script_completes_it(sql, limited, caplog):
    sql(script() + "DROP VIEW holon_jobs; DROP FUNCTION holon_commit_many_1; CREATE SCHEMA holon")
    sql(BAN)
    await use(limited)
    assert sql("SELECT is_called FROM attempts") == [(False,)]
    await use(f"{limited}?create=all")
    assert "lacks optional parts" in caplog.text
    sql("DROP EVENT TRIGGER ban;" + script())
    assert sql("SELECT count(*) FROM public.holon_jobs") == [(0,)]
    assert sql("SELECT count(*) FROM holon_rows") == [(20,)]


async def test_the_functions_may_be_in_another_schema_of_the_search_path(sql, postgres_url):
    sql(script() + "CREATE SCHEMA holon")
    sql("ALTER TABLE holon_rows SET SCHEMA holon; ALTER TABLE holon_format SET SCHEMA holon")
    await use(f"{postgres_url}?create=false")


async def test_creation_that_is_turned_off_or_banned_is_a_config_error(sql, postgres_url):
    await rejects(f"{postgres_url}?create=false", "no store .* `holon store schema`")
    sql(script() + "DROP FUNCTION holon_read_1;" + BAN)
    await rejects(f"{postgres_url}?create=false", "lacks its functions")
    await rejects(f"{postgres_url}?schema=new", "no DDL today")


@pytest.mark.parametrize(
    "option", ["create=", "create=of", "schema=", "schema=pg_x", "schema=%ff", "schema=" + "ö" * 32]
)
def test_an_invalid_option_is_rejected_without_a_server(option):
    with pytest.raises(ConfigError, match=option.partition("=")[0]):
        store_at(f"postgresql://127.0.0.1:1/shop?{option}")


async def test_a_connection_finds_the_store_that_another_of_its_client_has_just_created(
    postgres_url, monkeypatch
):
    inspect, has_looked, is_created = Setup._inspect, threading.Event(), threading.Event()

    def first_one_is_late(setup, connection):
        found = inspect(setup, connection)
        if not has_looked.is_set():
            has_looked.set()
            is_created.wait()
        return found

    monkeypatch.setattr(Setup, "_inspect", first_one_is_late)
    with opened(postgres_url) as store:
        reading = asyncio.ensure_future(keys_of(store))
        try:
            await until(has_looked.is_set)
            await store.commit([insert(b"a")])
        finally:
            is_created.set()
        assert await reading == [b"a"]


async def test_a_client_that_has_seen_a_store_creates_no_other(sql, postgres_url):
    with opened(postgres_url) as store:
        await increment(store, b"a")
        sql("DROP TABLE holon_rows, holon_format CASCADE")
        store.close()
        with pytest.raises(ConfigError, match="there is no store"):
            await keys_of(store)
    assert sql(STORES) == []


@pytest.mark.parametrize(("name", "path"), [("jobs", "JOBS,public"), ('a,"B', '"a,""B",public')])
async def test_a_store_in_a_schema_without_usage_is_not_skipped(sql, limited, name, path):
    sql(script("--schema", name) + "GRANT CREATE ON SCHEMA public TO PUBLIC")
    await rejects(f"{limited}?options=-csearch_path%3D{quote(path)}", "denied for schema")
    assert sql(STORES) == [(name,)]


async def test_a_first_call_in_a_transaction_skips_no_schema_either(sql, limited):
    sql(script() + script("--schema", "jobs"))
    sql(f"ALTER ROLE {limited.rpartition('/')[2]} SET search_path = jobs, public")
    async with await psycopg.AsyncConnection.connect(limited) as connection:
        with pytest.raises(ConfigError, match="denied for schema"):
            await DurableEngine(limited).submit("report", connection=connection)


async def test_a_second_store_is_refused_unless_its_schema_is_named(sql, postgres_url):
    await use(f"{postgres_url}?schema=a")
    await use(f"{postgres_url}?schema=b")
    await rejects(postgres_url, "in the schemas a, b: add schema=NAME")
    assert sql(STORES) == [("a",), ("b",)]
    await use(f"{postgres_url}?options=-csearch_path%3Dpublic")
    assert sql(STORES) == [("a",), ("b",), ("public",)]


async def test_row_level_security_needs_a_policy_for_the_role(sql, limited):
    sql(script())
    client = DurableEngine(limited)
    await client.submit("report")
    assert await client.count() == 1
    sql("ALTER TABLE holon_rows ENABLE ROW LEVEL SECURITY")
    sql("CREATE POLICY other ON holon_rows TO holon USING (true)")
    with pytest.raises(ConfigError, match="row-level security hides"):
        await client.count()
    sql("CREATE POLICY everyone ON holon_rows USING (true)")
    async with client:
        assert await client.count() == 1
    sql("ALTER TABLE holon_format ENABLE ROW LEVEL SECURITY")
    await rejects(limited, "row-level security hides")


async def test_a_search_path_that_is_left_in_a_pooler_leads_to_no_other_store(sql, pooled):
    with opened(pooled) as store:
        await increment(store, b"a")
        sql("CREATE SCHEMA tenant")
        leave_search_path(pooled, "tenant")
        await rejects(pooled, "hides the store in the schema 'public'")
        sql(script("--schema", "tenant"))
        await increment(store, b"b")
        with opened(address_of(store)()) as reopened:
            assert await keys_of(store) == await keys_of(reopened) == [b"a", b"b"]


@pytest.mark.parametrize("path", ["public", ""])
async def test_jobs_transactions_and_copies_use_the_named_schema_in_a_pooler(sql, pooled, path):
    @resource(scope="call")
    async def database():
        async with await psycopg.AsyncConnection.connect(pooled) as connection:
            yield connection

    @flow(name="double", transaction=database)
    async def double(number: int) -> int:
        return 2 * number

    sql(script())
    leave_search_path(pooled, path)
    url = f"{pooled}?schema={quote(ODD)}"
    async with DurableEngine(url, flows=[double]) as engine:
        async with await psycopg.AsyncConnection.connect(pooled) as connection:
            first = await DurableEngine(url).submit(double, 1, connection=connection)
            second = await engine.submit(double, 2, connection=connection)
        assert (await first, await second) == (2, 4)
    with opened(url) as source, opened(f"{pooled}?schema=copy", is_copy_target=True) as target:
        await StoreCopy(source, target, timeout_s=30).run()
    assert sql("SELECT status FROM copy.holon_jobs") == [("done",)] * 2
    assert sql("SELECT FROM public.holon_rows") == []
