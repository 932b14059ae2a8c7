"""A table beside the application's own indexes, triggers, policies and transactions."""

import asyncio
from contextlib import asynccontextmanager, closing
from dataclasses import dataclass
from uuid import uuid4

import pytest

from holon_actors import ConfigError, DurableEngine, RowRefused, StoredActor, handler
from holon_actors.storage import postgres_store
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import ABSENT, Layout, TableRow, Write
from tests.stored.sql.wallets import (
    TABLE,
    connect,
    find_refusal,
    hosting,
    make_wallet,
    run_sql,
    select,
    store_keys,
)
from tests.support.services.postgres import running_pgbouncer
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("_quick_polls")]
on_postgres = pytest.mark.services("postgres")

Wallet = make_wallet(["cents", "mail"])
LAYOUT = Layout("wallet", (("cents", "bigint"), ("mail", "text")), 1)
UNIQUE_MAIL = f"CREATE UNIQUE INDEX one_mail ON {TABLE} (mail)"
CARDS = f"CREATE TABLE cards (wallet text REFERENCES {TABLE} (key))"
TOO_LONG = "".join(uuid4().hex for _ in range(400))


def make_trigger(body):
    """Return the SQL for a trigger that runs a statement for each negative balance."""
    return f"""
        CREATE FUNCTION no_debt() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
            IF NEW.cents < 0 THEN {body}; END IF;
            RETURN NEW;
        END $$;
        CREATE TRIGGER no_debt BEFORE INSERT OR UPDATE ON {TABLE}
            FOR EACH ROW EXECUTE FUNCTION no_debt()"""


def make_write(key, values):
    return Write(uuid4().bytes, ABSENT, 1, b"", row=TableRow(LAYOUT, key, values))


@pytest.fixture
async def wallets(postgres_url):
    """A store whose table has two rows."""
    await store_keys(postgres_url, Wallet, ada=1, bob=2)
    return postgres_url


@pytest.fixture
def as_shop(wallets):
    """The address of that store for a role that owns nothing, and has all four privileges."""
    role = f"shop_{uuid4().hex}"
    run_sql(wallets, f"CREATE ROLE {role}; GRANT ALL ON ALL TABLES IN SCHEMA public TO {role}")
    return f"{wallets}?options=-crole%3D{role}"


# --- locks and connections ---


@on_postgres
@pytest.mark.parametrize("deletes", [False, True])
async def test_a_write_does_not_wait_for_a_transaction_that_refers_to_its_row(
    wallets, monkeypatch, deletes
):
    monkeypatch.setattr(postgres_store, "_TARGETS_S", 0)
    async with hosting(wallets, Wallet) as host:
        await host.put("ada", cents=2)
        run_sql(wallets, f"{UNIQUE_MAIL}; {CARDS}")
        with connect(wallets) as request, request.transaction():
            request.execute("INSERT INTO cards VALUES ('ada')")
            await asyncio.gather(host.put("ada", cents=3, deletes=deletes), host.put("cy", cents=4))
    assert select(wallets) == [("ada", 3), ("bob", 2), ("cy", 4)]


@on_postgres
async def test_a_commit_frees_a_unique_value_before_it_takes_that(wallets):
    run_sql(wallets, f"{UNIQUE_MAIL}; {CARDS}; UPDATE {TABLE} SET mail = key")
    frees = [make_write("ada", None), make_write("bob", (2, None))]
    takes = [make_write("cy", (3, "ada")), make_write("dan", (4, "bob"))]
    permit = Write(b"permit", ABSENT, 1, b"")
    first, *later = [write._replace(permit=permit.key) for write in takes + frees]
    with closing(store_at(wallets)) as store:
        await store.commit([permit])
        assert await store.commit([first._replace(joined=tuple(later))]) == [True]
    assert select(wallets, "key, mail") == [("bob", None), ("cy", "ada"), ("dan", "bob")]


@on_postgres
async def test_a_row_is_written_with_a_lock_timeout_behind_pgbouncer(postgres, wallets):
    run_sql(wallets, make_trigger("NEW.mail = current_setting('lock_timeout')"))
    with running_pgbouncer(postgres) as bouncer:
        await store_keys(bouncer.url_of(wallets.rpartition("/")[2]), Wallet, ada=-1)
    assert select(wallets, "mail") == [("8s",), (None,)]


@on_postgres
async def test_a_host_without_keys_has_no_connection_for_each_table(postgres_url):
    classes = [make_wallet(["cents"], name=f"Kind{number}") for number in range(6)]

    @asynccontextmanager
    async def working(name):
        async with hosting(f"{postgres_url}?application_name={name}", classes[0]) as host:
            for cls in classes[1:]:
                host.system.cluster.host(cls, store=f"{postgres_url}?application_name={name}")
            for cls in classes:
                await host.system.cluster.ref(cls, "ada").ask(cls.put({"cents": 1}), timeout=30)
            yield host

    async with working("first"), working("second") as second:
        tables = [states.tables.keeper for states in second.system._keyed_actors.list_states()]
        await until(lambda: all(table.is_checked for table in tables))
        query = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'second'"
        assert run_sql(postgres_url, query)[0][0] <= 3


# --- errors ---


@on_postgres
@pytest.mark.parametrize(
    "body",
    [
        "RAISE SQLSTATE 'PT402'",
        "RAISE insufficient_privilege",
        "RAISE lock_not_available",
        "INSERT INTO missing_audit VALUES (1)",
        "PERFORM (SELECT generate_series(1, 2))",
        "PERFORM 1 / 0",
        "PERFORM lastval()",
    ],
)
async def test_any_error_of_a_trigger_refuses_only_its_row(wallets, body):
    run_sql(wallets, make_trigger(body))
    async with hosting(wallets, Wallet) as host:
        asks = [host.put("ada", cents=-1), host.put("bob", cents=3)]
        refusal, other = await asyncio.gather(*asks, return_exceptions=True)
        assert (type(refusal), other, await host.put("ada")) == (RowRefused, 3, 1)


@on_postgres
async def test_a_delete_with_a_change_gives_an_identity_column_a_new_value(wallets):
    run_sql(wallets, f"ALTER TABLE {TABLE} ADD number int GENERATED ALWAYS AS IDENTITY")
    async with hosting(wallets, Wallet) as host:
        await host.put("ada", cents=5, deletes=True)
    assert select(wallets, "cents, number > 2") == [(5, True), (2, False)]


@on_postgres
@pytest.mark.parametrize("table", ["holon_rows", TABLE])
async def test_a_missing_privilege_of_the_host_is_no_refusal(wallets, as_shop, table):
    with closing(store_at(as_shop)) as store:
        await store.commit([make_write("ada", (5, None))])
        run_sql(wallets, f"REVOKE INSERT ON {table} FROM {as_shop.rpartition('%3D')[2]}")
        with pytest.raises(ConfigError, match=table):
            await store.commit([make_write("ada", (6, None))])


@on_postgres
async def test_a_column_with_an_altered_type_is_still_written(wallets):
    run_sql(wallets, f"ALTER TABLE {TABLE} ALTER mail TYPE varchar(255)")
    with closing(store_at(wallets)) as store:
        await store.commit([make_write("ada", (1, "a@b"))])
    assert "change its type back" in await find_refusal(wallets, Wallet)
    run_sql(wallets, f"ALTER TABLE {TABLE} ALTER mail TYPE text")
    assert await find_refusal(wallets, Wallet) is None
    assert select(wallets, "mail")[0] == ("a@b",)


# --- row-level security ---

EACH_COMMAND = [
    "FOR SELECT USING (true)",
    "FOR INSERT WITH CHECK (true)",
    "FOR UPDATE USING (true)",
    "FOR DELETE USING (true)",
]


@on_postgres
@pytest.mark.parametrize(
    ("policies", "is_allowed"),
    [
        ([], False),
        (["USING (key = 'bob')"], False),
        (["USING (false)"], False),
        (["USING (true) WITH CHECK (cents > 0)"], False),
        (["TO pg_monitor USING (true)"], False),
        (["USING (true)", "AS RESTRICTIVE FOR DELETE USING (key = 'bob')"], False),
        (EACH_COMMAND[:3], False),
        (EACH_COMMAND, True),
        (["USING (key = 'bob')", "USING (true)"], True),
        (["USING (true)", "AS RESTRICTIVE TO pg_monitor USING (false)"], True),
    ],
)
async def test_a_host_needs_policies_for_all_rows(wallets, as_shop, policies, is_allowed):
    run_sql(wallets, f"ALTER TABLE {TABLE} ENABLE ROW LEVEL SECURITY")
    for number, policy in enumerate(policies):
        run_sql(wallets, f"CREATE POLICY rule{number} ON {TABLE} {policy}")
    if is_allowed:
        async with hosting(as_shop, Wallet) as host:
            await host.put("ada", deletes=True)
        assert select(wallets) == [("bob", 2)]
    else:
        assert "under row-level security" in await find_refusal(as_shop, Wallet)


@on_postgres
async def test_a_delete_fails_as_soon_as_a_policy_hides_its_row(wallets, as_shop, monkeypatch):
    monkeypatch.setattr(postgres_store, "_TARGETS_S", 3_600)
    with closing(store_at(as_shop)) as store:
        await store.commit([make_write("bob", None)])
        run_sql(wallets, f"ALTER TABLE {TABLE} ENABLE ROW LEVEL SECURITY")
        with pytest.raises(ConfigError, match="under row-level security"):
            await store.commit([make_write("ada", None)])


# --- plain indexes ---


@dataclass
class Page:
    title: str = ""
    views: int = 0


class Article(StoredActor[Page], columns=["title", "views"]):
    @handler
    def view(self) -> int:
        self.state.views += 1
        return self.state.views

    @handler
    def rename(self, title: str) -> None:
        self.state.title = title

    @handler
    async def rename_later(self, title: str) -> None:
        await asyncio.sleep(0)
        self.state.title = title

    @handler
    def pass_on(self, title: str) -> None:
        for message in (Article.view(), Article.view(), Article.rename(title)):
            self.send(self.system.cluster.ref(Article, "other"), message)


@asynccontextmanager
async def indexing(store, index="(title, key)"):
    async with hosting(store, Article) as host:
        await host.ref("news").ask(Article.view(), timeout=30)
        run_sql(store, f"CREATE INDEX ON holon_state_article {index}")
        await until(lambda: host.states.services.table_rows.limited_positions)
        yield host


@on_postgres
@pytest.mark.parametrize(
    ("index", "rename", "options"),
    [
        ("(title, key)", Article.rename, {}),
        ("(title, key)", Article.rename, {"id": "first"}),
        ("(lower(title))", Article.rename_later, {}),
    ],
)
async def test_a_text_that_is_too_long_for_an_index_fails_only_its_message(
    postgres_url, index, rename, options
):
    async with indexing(postgres_url, index) as host:
        news = host.ref("news")
        for _ in range(3):
            news.tell(Article.view())
        asks = [
            news.ask(Article.view(), timeout=30),
            news.ask(rename(TOO_LONG), timeout=30, **options),
            news.ask(Article.view(), timeout=30),
        ]
        before, refusal, after = await asyncio.gather(*asks, return_exceptions=True)
    assert (before, type(refusal), after) == (5, RowRefused, 6)
    assert select(postgres_url, "title, views", "holon_state_article") == [("", 6)]


@on_postgres
async def test_a_stored_message_with_such_a_text_fails_alone(postgres_url):
    async with indexing(postgres_url) as host:
        await host.ref("news").ask(Article.pass_on(TOO_LONG), timeout=30)
        await until(lambda: host.states.counts.messages["failed"])
        assert select(postgres_url, "views", "holon_state_article") == [(1,), (2,)]


@on_postgres
async def test_a_long_text_that_an_index_takes_costs_later_messages_nothing(postgres_url):
    async with indexing(postgres_url) as host:
        news = host.ref("news")
        await news.ask(Article.rename("a" * 10_000), timeout=30)
        with connect(postgres_url) as migration, migration.transaction():
            migration.execute("LOCK holon_state_article")
            views = [asyncio.ensure_future(news.ask(Article.view(), timeout=30)) for _ in range(3)]
            actor = host.states.hosted.host.slots["news"].state.instance.actor
            await until(lambda: actor.state.views == 4)  # No message has waited for a write.
        assert await asyncio.gather(*views) == [2, 3, 4]


# --- refusals of a class ---


async def test_an_engine_that_refuses_a_class_starts_and_names_the_constraints(store_url):
    await store_keys(store_url, Wallet, ada=1)
    run_sql(store_url, UNIQUE_MAIL)
    run_sql(store_url, f"CREATE UNIQUE INDEX one_amount ON {TABLE} (cents)")
    changed = make_wallet(["cents", "mail"], fields=[("mail", int, 0)])
    async with asyncio.timeout(60), DurableEngine(store_url, entities=[changed]) as engine:
        with pytest.raises(ConfigError, match=r"again: CREATE UNIQUE INDEX one_mail [^;]*;$"):
            await engine.ref(changed, "ada").ask(changed.put({}), timeout=30)


@pytest.mark.parametrize("cents", [2, 2**70])
async def test_a_comparison_names_the_constraints_of_its_column(store_url, cents):
    await store_keys(store_url, Wallet, ada=1)
    run_sql(store_url, UNIQUE_MAIL)
    run_sql(store_url, f"CREATE UNIQUE INDEX one_amount ON {TABLE} (cents)")
    changed = make_wallet(["cents"], version=2, convert=lambda fields: fields | {"cents": cents})
    refusal = await find_refusal(store_url, changed)
    assert ("one_amount" in refusal, "one_mail" in refusal) == (True, False)


async def list_constraints(address):
    with closing(store_at(address)) as store:
        return await store.query(lambda queries: queries.list_constraints())


@on_postgres
async def test_the_sql_of_each_kind_of_constraint_creates_it_again(wallets):
    run_sql(
        wallets,
        f"""{UNIQUE_MAIL}; {CARDS}; {make_trigger("RAISE 'no'")};
        ALTER TABLE {TABLE} ADD CHECK (cents > 0), ADD UNIQUE (cents), ALTER cents SET NOT NULL,
            ENABLE ROW LEVEL SECURITY;
        CREATE POLICY own ON {TABLE} USING (mail = current_user);
        CREATE INDEX ON {TABLE} (cents, mail)""",
    )
    constraints = await list_constraints(wallets)
    columns = sorted(" ".join(constraint.columns) for constraint in constraints)
    assert columns == ["", "", "cents", "cents", "cents", "key", "mail", "mail"]
    run_sql(wallets, f"DROP TABLE {TABLE} CASCADE")
    run_sql(wallets, f"CREATE TABLE {TABLE} (key text PRIMARY KEY, cents bigint, mail text)")
    assert await list_constraints(wallets) == []
    run_sql(wallets, ";".join(constraint.sql for constraint in constraints))
    assert await list_constraints(wallets) == constraints


@pytest.mark.parametrize(
    ("statement", "expected"),
    [
        (CARDS, CARDS),
        (f"CREATE TRIGGER audit AFTER DELETE ON {TABLE} BEGIN SELECT 1; END", "TRIGGER audit"),
        (f"ALTER TABLE {TABLE} ADD note text CHECK\n(note != '')", "CHECK"),
        (f"ALTER TABLE {TABLE} ADD note text NOT NULL DEFAULT ''", "NOT NULL DEFAULT"),
        (f"ALTER TABLE {TABLE} ADD \"check\" text DEFAULT 'check (this)'", None),
    ],
)
async def test_each_kind_of_constraint_is_found_in_sqlite(tmp_path, statement, expected):
    path = str(tmp_path / "shop.db")
    await store_keys(path, Wallet, ada=1)
    run_sql(path, statement)
    found = [expected in constraint.sql for constraint in await list_constraints(path)]
    assert found == ([] if expected is None else [True])
