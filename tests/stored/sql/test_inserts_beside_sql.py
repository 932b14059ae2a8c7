"""Inserted rows beside an application's own locks, policies, types and migrations."""

import asyncio
import math
import subprocess
import sys
from contextlib import closing, contextmanager
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any
from uuid import UUID, uuid4

import pytest

from holon_actors import ConfigError, RowRefused, transact
from holon_actors.persistence.connection import store_connection
from tests.examples.pages import blocks
from tests.stored.sql.accounts import (
    LEDGER,
    Account,
    Counter,
    ask,
    create_tables,
    list_failures,
    list_references,
    make_writer,
    running,
)
from tests.stored.sql.wallets import connect, run_sql
from tests.support.services.postgres import running_pgbouncer
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("_quick_polls")]
on_postgres = pytest.mark.services("postgres")

CUSTOMERS = """
CREATE TABLE customers (id text PRIMARY KEY);
INSERT INTO customers SELECT n::text FROM generate_series(0, 49) n UNION VALUES ('ada'), ('bob');
ALTER TABLE ledger ADD FOREIGN KEY (account) REFERENCES customers DEFERRABLE INITIALLY DEFERRED
"""


@pytest.fixture
async def database(postgres_url):
    await create_tables(postgres_url, LEDGER)
    return postgres_url


@pytest.fixture(params=["direct", "PgBouncer"])
def address(request, postgres, database):
    """The address by which the hosts reach `database`."""
    if request.param == "direct":
        yield database
        return
    with running_pgbouncer(postgres) as bouncer:
        yield bouncer.url_of(database.rpartition("/")[2])


@pytest.fixture
def as_shop(database):
    """The name and the address of a role that may write the store, and no table of the user's."""
    role = f"shop_{uuid4().hex}"
    run_sql(database, f"CREATE ROLE {role}; GRANT ALL ON holon_rows, holon_format TO {role}")
    return role, f"{database}?options=-crole%3D{role}"


@pytest.fixture
def locked_keys(monkeypatch):
    """The keys of the writes that have met a lock."""
    keys = set()
    set_aside = store_connection.StoreConnection._set_aside

    def note(connection, queued, lock):
        keys.add(queued.write.key)
        set_aside(connection, queued, lock)

    monkeypatch.setattr(store_connection.StoreConnection, "_set_aside", note)
    return keys


@contextmanager
def holding(database, statement):
    with closing(connect(database)) as connection, connection.transaction():
        connection.execute(statement)
        yield


def count_failed_commits(engine):
    name_hosts = engine.system._keyed_actors.list_states()
    return sum(name_host.services.writer.failed_commits for name_host in name_hosts)


# --- locks ---


@on_postgres
async def test_locks_on_many_customers_hold_up_only_their_keys(database, address, locked_keys):
    run_sql(database, CUSTOMERS)
    async with running(address) as engine:
        ada = engine.ref(Account, "ada")
        with holding(database, "SELECT FROM customers WHERE id < 'a' FOR UPDATE"):
            calls = [ask(engine.ref(Account, str(n)), Account.book(str(n))) for n in range(50)]
            waiting = asyncio.gather(*calls)
            await until(lambda: len(locked_keys) >= 50)
            assert await list_failures(ask(ada, Account.book(each)) for each in "aab") == {
                1: RowRefused
            }
            assert list_references(database) == ["a", "b"]
        assert await waiting == [1] * 50
        assert count_failed_commits(engine) == 0
    assert len(list_references(database)) == 52


@on_postgres
async def test_a_locked_table_holds_up_only_the_keys_that_insert(database, address, locked_keys):
    async with running(address) as engine:
        ada = engine.ref(Account, "ada")
        await ask(ada, Account.book("a"))
        with holding(database, "LOCK TABLE ledger"):
            waiting = asyncio.ensure_future(ask(ada, Account.book("b")))
            await until(lambda: locked_keys)
            assert await ask(engine.ref(Account, "bob"), Account.add()) == 1
        assert await waiting == 2
        assert count_failed_commits(engine) == 0


@on_postgres
async def test_a_lock_on_one_payer_does_not_hold_the_key_that_all_pay(database):
    run_sql(database, CUSTOMERS)
    async with running(database) as engine:
        shop = engine.ref(Counter, "shop")

        def pay(key):
            payer = engine.ref(Account, key)
            return transact((payer, Account.book(key)), (shop, Counter.add()), timeout=60)

        with holding(database, "SELECT FROM customers WHERE id = 'ada' FOR UPDATE"):
            waiting = asyncio.ensure_future(pay("ada"))
            await asyncio.gather(*[pay(str(number)) for number in range(8)])
            assert not waiting.done()
        assert [*await waiting] == [1, 9]
    assert len(list_references(database)) == 9


# --- triggers, policies and privileges ---


@on_postgres
@pytest.mark.parametrize(
    "failure",
    [
        "RAISE 'closed' USING ERRCODE = '53100'",
        "PERFORM 1 / (NEW.total - 1)",
        "PERFORM FROM missing_table",
    ],
)
async def test_any_error_of_a_trigger_refuses_only_its_row(database, failure):
    run_sql(
        database,
        f"""CREATE FUNCTION look() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF NEW.account = 'eve' THEN {failure}; END IF; RETURN NEW; END $$;
        CREATE TRIGGER look BEFORE INSERT ON ledger FOR EACH ROW EXECUTE FUNCTION look()""",
    )
    async with running(database) as engine:
        calls = [ask(engine.ref(Account, key), Account.book(key)) for key in ("ada", "eve", "bob")]
        assert await list_failures(calls) == {1: RowRefused}


@on_postgres
async def test_a_role_needs_only_to_insert_and_its_policy_refuses_a_row(database, as_shop):
    role, address = as_shop
    run_sql(
        database,
        f"""GRANT INSERT ON ledger TO {role}; ALTER TABLE ledger ENABLE ROW LEVEL SECURITY;
        CREATE POLICY known ON ledger FOR INSERT WITH CHECK (account <> 'eve')""",
    )
    async with running(address) as engine:
        calls = [ask(engine.ref(Account, key), Account.book(key)) for key in ("ada", "eve", "bob")]
        assert await list_failures(calls) == {1: RowRefused}


@on_postgres
@pytest.mark.parametrize(
    ("change", "problem"),
    [
        ("REVOKE INSERT ON ledger FROM {role}", "reference of ledger cannot be written"),
        ("ALTER TABLE ledger ADD id serial", "id of ledger has a sequence: grant"),
        ("ALTER TABLE ledger ALTER account TYPE jsonb USING NULL", "account of ledger has JSON"),
    ],
)
async def test_a_host_names_the_column_that_it_cannot_write(database, as_shop, change, problem):
    role, address = as_shop
    run_sql(database, f"GRANT INSERT ON ledger TO {role}; {change.format(role=role)}")
    async with running(address) as engine:
        with pytest.raises(ConfigError, match=problem):
            await ask(engine.ref(Account, "ada"), Account.book("a"))


# --- types and migrations ---


@on_postgres
async def test_the_types_of_a_table_in_another_schema_convert_its_values(database, address):
    run_sql(
        database,
        """CREATE SCHEMA "Billing"; CREATE TYPE mood AS ENUM ('good');
        CREATE DOMAIN positive AS int NOT NULL DEFAULT 7 CHECK (VALUE > 0);
        CREATE TABLE "Billing".line (
            dropped int, mood mood, tags text[], code varchar(2), count positive);
        ALTER TABLE "Billing".line DROP dropped""",
    )
    writer = make_writer({"Billing.line": {"mood": str, "tags": list[str], "code": str}})
    rows = [("good", ["a,b"], "ok"), ("bad", [], "ok"), ("good", [], "long")]
    async with running(address, writer) as engine:
        ref = engine.ref(writer, "a")
        calls = [ask(ref, writer.write([["Billing.line", *row]])) for row in rows]
        assert await list_failures(calls) == {1: RowRefused, 2: RowRefused}
    assert run_sql(database, 'SELECT * FROM "Billing".line') == [("good", ["a,b"], "ok", 7)]


@on_postgres
async def test_a_column_of_integers_takes_a_whole_number_and_rounds_no_other(database):
    run_sql(database, "CREATE DOMAIN units AS smallint; CREATE TABLE line (cents bigint, n units)")
    writer = make_writer({"line": {"cents": Decimal, "n": float}})
    whole_rows = [(Decimal("1999.00"), 2.0), (Decimal("-1E+3"), math.nan)]
    other_rows = [(Decimal("0.5"), 1.0), (Decimal(1), 0.5), (Decimal("1E+30"), 1.0)]
    async with running(database, writer) as engine:
        ref = engine.ref(writer, "a")
        for row in whole_rows:
            await ask(ref, writer.write([["line", *row]]))
        for row in other_rows:
            with pytest.raises(RowRefused):
                await ask(ref, writer.write([["line", *row]]))
    assert run_sql(database, "SELECT * FROM line") == [(1999, 2), (-1000, None)]


@on_postgres
async def test_a_column_of_json_gets_a_number_or_a_bool_as_such(database):
    run_sql(database, "CREATE TABLE line (n jsonb, flag json, rate jsonb, price jsonb)")
    writer = make_writer({"line": {"n": int, "flag": bool, "rate": float, "price": Decimal}})
    rows = [
        ["line", 3, True, 0.5, Decimal("9.90")],
        ["line", 0, False, math.nan, Decimal(0)],
        ["line", -1, False, -math.inf, Decimal(0)],
    ]
    async with running(database, writer) as engine:
        await ask(engine.ref(writer, "a"), writer.write(rows))
    assert run_sql(database, "SELECT n::text, flag::text, rate::text, price::text FROM line") == [
        ("3", "true", "0.5", '"9.90"'),
        ("0", "false", None, '"0"'),
        ("-1", "false", '"-Infinity"', '"0"'),
    ]


async def test_the_manuals_filter_for_alembic_excludes_just_the_tables_of_holon(store_url):
    (recipe,) = [block.text for block in blocks() if "def include_name" in block.text]
    namespace: dict[str, Any] = {}
    exec(recipe, namespace)

    class Meter(Account, columns=["total"]):
        pass

    await create_tables(store_url, LEDGER)
    async with running(store_url, Meter) as engine:
        await ask(engine.ref(Meter, "ada"), Meter.add())
    query = "SELECT name FROM sqlite_master WHERE type = 'table'"
    if "://" in store_url:
        query = "SELECT tablename FROM pg_tables WHERE schemaname = current_schema"
    tables = [name for (name,) in run_sql(store_url, query)]
    assert len(tables) > 3
    included = [name for name in tables if namespace["include_name"](name, "table", {})]
    assert included == ["ledger"]


DJANGO = """
import sys, django, sqlalchemy
from django.conf import settings

store = sys.argv[1]
database = {"ENGINE": "django.db.backends.sqlite3", "NAME": store}
if "://" in store:
    url = sqlalchemy.make_url(store)
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": url.database, "PORT": url.port}
    database |= {"USER": url.username, "PASSWORD": url.password, "HOST": url.host}
settings.configure(DATABASES={"default": database}, TIME_ZONE="Asia/Tokyo")
django.setup()
from django.db import connection, models

class Customer(models.Model):
    class Meta:
        app_label = "shop"

class Line(models.Model):
    customer = models.ForeignKey(Customer, models.PROTECT)
    token = models.UUIDField(unique=True)
    amount = models.DecimalField(max_digits=9, decimal_places=2)
    at = models.DateTimeField()
    extra = models.JSONField()
    currency = models.CharField(max_length=3, db_default="EUR")

    class Meta:
        app_label = "shop"

if sys.argv[2] == "migrate":
    with connection.schema_editor() as editor:
        editor.create_model(Customer)
        editor.create_model(Line)
    Customer.objects.create()
else:
    line = Line.objects.get(token=f"{5:032}", extra__to="ada", customer=1)
    print(line.id, line.amount, line.at.isoformat(), line.currency)
"""


def run_django(store, command):
    arguments = [sys.executable, "-c", DJANGO, store, command]
    return subprocess.check_output(arguments, text=True).strip()


@pytest.mark.system
async def test_django_reads_the_rows_of_a_table_that_it_has_made(store_url):
    await create_tables(store_url)
    run_django(store_url, "migrate")
    fields = {"customer_id": int, "token": UUID, "amount": Decimal, "at": datetime}
    writer = make_writer({"shop_line": fields | {"extra": dict[str, Any]}})
    values = [UUID(int=5), Decimal("1.25"), datetime(2030, 1, 1, tzinfo=UTC), {"to": "ada"}]
    async with running(store_url, writer) as engine:
        await ask(engine.ref(writer, "a"), writer.write([["shop_line", 1, *values]]))
        with pytest.raises(RowRefused):
            await ask(
                engine.ref(writer, "a"), writer.write([["shop_line", 2, uuid4(), *values[1:]]])
            )
    assert run_django(store_url, "read") == "1 1.25 2030-01-01T00:00:00+00:00 EUR"
