"""`insert` adds rows to the user's own tables, in the transaction of the state."""

import asyncio
import logging
from contextlib import suppress
from dataclasses import dataclass, make_dataclass
from datetime import UTC, date, datetime
from decimal import Decimal
from enum import Enum
from typing import Any
from unittest.mock import patch
from uuid import UUID

import pytest
from holon_transports import CodecError
from pydantic import BaseModel, Field

from holon_actors import (
    ActorSystem,
    ClusterClient,
    ConfigError,
    Entity,
    Rejected,
    RowRefused,
    StoredActor,
    flow,
    handler,
    transact,
)
from holon_actors.durable import StoreUnavailable
from holon_actors.persistence.rows import pack, unpack
from holon_actors.storage.sql_tables import sort_inserts
from holon_actors.storage.store import NewRow, UserTable, Write
from holon_actors.stored.core.joint import pack_write, unpack_write
from holon_actors.stored.sql.user_tables import UserTables
from holon_actors.stored.turns import effects
from holon_actors.testing import get_effects
from tests.stored.sql.accounts import (
    LEDGER,
    Account,
    Count,
    Counter,
    Line,
    ask,
    create_tables,
    list_failures,
    list_references,
    make_writer,
    running,
)
from tests.stored.sql.wallets import run_sql
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("_quick_polls")]

ORDERS = UserTable("main", "orders", (("name", "text"),))
ITEMS = UserTable("main", "items", (("cents", "bigint"), ("tags", "jsonb")))


@pytest.fixture
async def store(store_url):
    await create_tables(store_url, LEDGER)
    return store_url


@pytest.fixture
async def file(tmp_path):
    path = str(tmp_path / "store.db")
    await create_tables(path, LEDGER)
    return path


def count_writes(engine):
    return sum(states.counts.writes for states in engine.system._keyed_actors.list_states())


# --- the declaration ---


@dataclass
class Document:
    content: bytes


class Secret(BaseModel):
    token: str = Field(exclude=True)


@pytest.mark.parametrize(
    ("tables", "problem"),
    [
        ({"a.b.c": Line}, "must be TABLE or SCHEMA.TABLE"),
        ({"x" * 64: Line}, "1 to 63 bytes"),
        ({"holon_rows": Line}, "Holon's own"),
        ({"ledger": dict}, "must be a dataclass"),
        ({"ledger": Document}, "'content' must be a string"),
        ({"ledger": Secret}, "exclude=True"),
        ({"ledger": Line, "archive": Line}, "row of two tables"),
    ],
)
def test_a_table_that_no_host_could_write_is_rejected(tables, problem):
    with pytest.raises(ConfigError, match=problem):
        UserTables("Account", tables)


def test_a_class_with_tables_cannot_save_behind():
    with pytest.raises(ConfigError, match="remove save_every"):

        class Lazy(Account, save_every="1s"):
            pass


def test_a_direct_call_checks_and_records_its_rows():
    account = Account("ada")
    account.book("first")
    with pytest.raises(CodecError, match="the column total of ledger: it takes no str"):
        account.insert(Line("second", "ada", "much"))
    with pytest.raises(ConfigError, match="no table for a Count"):
        account.insert(Count())
    with pytest.raises(ConfigError, match="Counter has no table for a Line"):
        Counter("ada").insert(Line("third", "ada", 1))
    assert get_effects(account).rows == [Line("first", "ada", 1)]


async def test_a_handler_may_still_be_named_insert():
    class Stack(StoredActor[Count]):
        @handler
        def insert(self, number: int) -> int:
            return number

    async with running(":memory:", Stack) as engine:
        assert await ask(engine.ref(Stack, "a"), Stack.insert(5)) == 5


async def test_a_store_in_memory_takes_no_row():
    async with running(":memory:") as engine:
        with pytest.raises(ConfigError, match="the row would be lost"):
            await ask(engine.ref(Account, "ada"), Account.book("a"))


# --- rows and states ---


async def test_a_row_exists_exactly_if_its_change_does_and_outlasts_a_delete(store):
    async with running(store) as engine:
        ada = engine.ref(Account, "ada")
        await ask(ada, Account.book("a"))
        with pytest.raises(Rejected):
            await ask(ada, Account.book_and_fail("b"))
        with pytest.raises(Rejected):
            await transact((ada, Account.book("c")), (ada, Account.book_and_fail("d")), timeout=60)
        assert [await ask(ada, Account.book("e"), id="once") for _ in range(2)] == [2, 2]
        await ask(ada, Account.erase())
    assert list_references(store) == ["a", "e"]


class Color(Enum):
    RED = "red"


async def test_a_row_has_the_values_of_plain_sql_under_any_names(store_url):
    noon = datetime(2030, 1, 1, 12, tzinfo=UTC)
    text = "it's $1 %s {rows} \\ ü"
    columns = {
        "order": (str, text, "text"),
        "isGift": (bool, True, "boolean"),
        "rate": (Decimal, Decimal("1.5"), "numeric"),
        "at": (datetime, noon, "timestamp"),
        "day": (date, noon.date(), "date"),
        "token": (UUID, UUID(int=255), "varchar(36)"),
        "color": (Color, Color.RED, "text"),
        "payload": (dict[str, Any], {"to": ["ada", None]}, "jsonb"),
        "note": (dict[str, Any] | None, None, "jsonb"),
    }
    name = 'my "lines"; --'
    table = '"my ""lines""; --"'
    definitions = ", ".join(f'"{column}" {kind}' for column, (*_, kind) in columns.items())
    await create_tables(store_url, f"CREATE TABLE {table} ({definitions})")
    row = make_dataclass("Row", [(column, hint) for column, (hint, *_) in columns.items()])
    writer = make_writer({name: row})
    async with running(store_url, writer) as engine:
        values = [value for _, value, _ in columns.values()]
        await ask(engine.ref(writer, "a"), writer.write([[name, *values]]))
    if "://" in store_url:
        middle = [noon.replace(tzinfo=None), noon.date(), str(UUID(int=255))]
        payload = {"to": ["ada", None]}
    else:
        middle = ["2030-01-01 12:00:00.000000", "2030-01-01", UUID(int=255).hex]
        payload = '{"to": ["ada", null]}'
    expected = (text, True, 1.5, *middle, "red", payload, None)
    assert run_sql(store_url, f"SELECT * FROM {table}") == [expected]


@pytest.mark.parametrize(
    ("column", "keeps_text"),
    [("uuid", False), ("STRING", False), ("CHAR(32)", True), ("text", True), ("", True)],
)
async def test_sqlite_turns_no_uuid_into_a_number(file, column, keeps_text):
    run_sql(file, f"CREATE TABLE tokens (id {column})")
    writer = make_writer({"tokens": {"id": UUID}})
    usual = UUID("ab" * 16)
    like_numbers = [UUID("12" * 16), UUID("1e" + "0" * 30)]
    async with running(file, writer) as engine:
        rows = [["tokens", token] for token in (usual, *like_numbers)]
        await ask(engine.ref(writer, "a"), writer.write(rows))
    expected = [usual.hex, *(token.hex if keeps_text else str(token) for token in like_numbers)]
    assert [token for (token,) in run_sql(file, "SELECT id FROM tokens")] == expected


async def test_a_row_may_refer_to_another_of_its_handler(store_url):
    class Shop(make_writer({"orders": {"name": str}, "items": {"of": str}}), columns=["total"]):
        pass

    await create_tables(
        store_url,
        "CREATE TABLE orders (name text PRIMARY KEY)",
        'CREATE TABLE items ("of" text REFERENCES orders)',
    )
    async with running(store_url, Shop) as engine:
        shop = engine.ref(Shop, "shop")
        await ask(shop, Shop.write([["items", "a"], ["orders", "a"]]))
        with pytest.raises(RowRefused) as refusal:
            await ask(shop, Shop.write([["items", "b"]]))
    assert not refusal.value.is_duplicate
    assert run_sql(store_url, "SELECT * FROM items") == [("a",)]


def test_each_write_keeps_the_order_of_its_tables():
    item = NewRow(ITEMS, (1, "[]"))
    order = NewRow(ORDERS, ("a",))
    writes = [Write(b"", 0, 1, b"", inserts=rows) for rows in ([item], [order, item], [order])]
    statements = [(table, [row[0] for row in rows]) for table, rows in sort_inserts(writes)]
    assert statements == [(ITEMS, [0]), (ORDERS, [1, 2]), (ITEMS, [1])]


def test_only_a_joint_write_with_inserts_has_a_format_that_the_last_release_refuses():
    plain = Write(b"key", 1, 2, b"head", [], [], permit=b"permit")
    assert pack_write(plain) == pack(b"key", 1, 2, b"head", [], [], [], [], b"permit", None, [])
    write = plain._replace(inserts=[NewRow(ORDERS, ("a",)), NewRow(ITEMS, (1, None))])
    assert unpack_write(pack_write(write)) == write
    with pytest.raises(ConfigError, match="upgrade Holon"):
        unpack(pack_write(write))


# --- refusals ---


@pytest.mark.parametrize("has_ids", [False, True])
@pytest.mark.parametrize("name", ["book", "book_slowly", "book_and_save", "book_and_reply"])
async def test_only_the_ask_with_a_refused_row_fails(file, name, has_ids, caplog):
    async with running(file) as engine:
        ada = engine.ref(Account, "ada")
        await ask(ada, Account.book("taken"))
        calls = []
        for number in range(12):
            message = getattr(Account, name)("taken" if number == 5 else str(number))
            calls.append(ask(ada, message, id=str(number) if has_ids else None))
            if number % 4 == 0:
                calls += [ask(ada, Account.add()), ask(ada, Account.add())]
        assert await list_failures(calls) == {9: RowRefused}
        assert await ask(ada, Account.read()) == 18
    assert len(list_references(file)) == 12
    assert [log.message for log in caplog.records if log.levelno >= logging.ERROR] == []


async def test_rows_count_towards_the_limit_of_effects_in_an_outage(file, monkeypatch):
    monkeypatch.setattr(effects, "_OUTAGE_EFFECTS_MAX", 3)

    class Eager(Account):
        @handler
        def book_all(self) -> int:
            with (
                patch.object(states.connection, "failure", "it is down"),
                suppress(StoreUnavailable),
            ):
                for reference in "abcde":
                    self.book(reference)
            return self.state.total

    async with running(file, Eager) as engine:
        (states,) = engine.system._keyed_actors.list_states()
        await ask(engine.ref(Eager, "ada"), Eager.book_all())
    assert list_references(file) == ["a", "b", "c"]


async def test_an_entity_gets_its_refusal_too(file):
    class Till(Entity[Count], tables={"ledger": Line}):
        def receive(self, reference, sender):
            self.state.total += 1
            self.insert(Line(reference, self.key, self.state.total))

    async with running(file, Till) as engine:
        till = engine.ref(Till, "till")
        assert await list_failures([ask(till, each) for each in "abbc"]) == {2: RowRefused}
    assert list_references(file) == ["a", "b", "c"]


async def test_a_caller_in_another_system_can_tell_a_duplicate(store):
    async with (
        ActorSystem("first", bind="tcp://127.0.0.1:0") as first,
        ActorSystem("second", bind="tcp://127.0.0.1:0") as second,
        ClusterClient(store=store) as client,
    ):
        first.cluster.host(Account, store=store)
        second.cluster.host(Counter, store=store)
        ada = client.ref(Account, "ada")
        counter = client.ref(Counter, "counter")
        await transact((counter, Counter.add()), (ada, Account.book("taken")), timeout=60)
        with pytest.raises(RowRefused) as of_ask:
            await ask(ada, Account.book("taken"))
        with pytest.raises(RowRefused) as of_transaction:
            await transact((counter, Counter.add()), (ada, Account.book("taken")), timeout=60)
        assert await ask(counter, Counter.read()) == 1
    assert (of_ask.value.is_duplicate, of_transaction.value.is_duplicate) == (True, True)


async def test_an_ask_comes_behind_its_sends_although_one_of_them_is_a_duplicate(store):
    async with running(store) as engine:
        ada = engine.ref(Account, "ada")
        for reference in "abcbde":
            await ada.send(Account.book(reference))
        assert await ask(ada, Account.read()) == 5
    assert list_references(store) == [*"abcde"]


async def test_a_hot_key_shares_its_commits_again_after_a_refusal(file):
    async with running(file) as engine:
        ada = engine.ref(Account, "ada")

        def book(reference):
            return ask(ada, Account.book(reference[:-1]), id=reference)

        def book_jointly(reference):
            return transact((ada, Account.book(reference[:-1])), timeout=60)

        for kind, call in {"ask": book, "transaction": book_jointly}.items():
            references = [f"{kind} a1", f"{kind} b1", f"{kind} a2"]
            assert [*(await list_failures(map(call, references))).values()] == [RowRefused]
            writes_before = count_writes(engine)
            await asyncio.gather(*[call(f"{kind} {number}.") for number in range(100)])
            assert count_writes(engine) - writes_before < 20
    assert len(list_references(file)) == 204


async def test_a_trigger_sees_no_later_message_of_its_key(file):
    run_sql(file, "CREATE TRIGGER note AFTER INSERT ON ledger BEGIN SELECT 1; END")
    async with running(file) as engine:
        ada = engine.ref(Account, "ada")
        await asyncio.gather(*[ask(ada, Account.book(each), id=each) for each in "abcde"])
        await asyncio.gather(*[transact((ada, Account.book(each)), timeout=60) for each in "fghij"])
        await ask(engine.ref(Account, "bob"), Account.pass_on("ada", [*"klmno"]))
        await until(lambda: len(list_references(file)) == 15)
        assert await ask(ada, Account.read()) == 15
        assert count_writes(engine) >= 16


async def test_an_error_within_a_trigger_of_sqlite_refuses_only_its_row(file):
    body = "BEGIN SELECT json(NEW.reference); END"
    run_sql(file, f"CREATE TRIGGER is_json BEFORE INSERT ON ledger {body}")
    async with running(file) as engine:
        calls = [ask(engine.ref(Account, each), Account.book(each)) for each in ("1", "{", "2")]
        assert await list_failures(calls) == {1: RowRefused}


# --- tables that do not fit ---


@pytest.mark.parametrize(
    ("columns", "problem"),
    [
        (None, "the table lines is missing: create it .* cents bigint, note text"),
        ("cents bigint", "the table lines lacks a column: add note text"),
        ("cents bigint, note text NOT NULL", "the column note of lines takes no NULL"),
        ("cents bigint, note text, at date NOT NULL", "the column at of lines needs a value"),
    ],
)
async def test_a_host_refuses_its_class_until_its_table_fits(store_url, columns, problem):
    writer = make_writer({"lines": {"cents": int, "note": str | None}})
    await create_tables(store_url, *[f"CREATE TABLE lines ({columns})"] if columns else [])
    async with running(store_url, writer) as engine:
        ref = engine.ref(writer, "a")
        with pytest.raises(ConfigError, match=problem):
            await ask(ref, writer.write([["lines", 1, None]]))
        run_sql(store_url, "DROP TABLE IF EXISTS lines")
        run_sql(store_url, "CREATE TABLE lines (cents int, note text, n int NOT NULL DEFAULT 7)")
        (states,) = engine.system._keyed_actors.list_states()
        await until(lambda: states.table_refusal is None)
        await ask(ref, writer.write([["lines", 2, None]]))
    assert run_sql(store_url, "SELECT * FROM lines") == [(2, None, 7)]


@flow(durable=True)
async def book_in_job(reference: str) -> int:
    return await Account.ref("ada").ask(Account.book(reference))


async def test_jobs_and_stored_messages_wait_while_a_column_is_renamed(store):
    async with running(store, flows=[book_in_job]) as engine:
        states, _ = engine.system._keyed_actors.list_states()
        await ask(engine.ref(Account, "ada"), Account.book("a"))
        run_sql(store, "ALTER TABLE ledger RENAME COLUMN account TO owner")
        await engine.ref(Account, "ada").send(Account.book("b"))
        job = await engine.submit(book_in_job, "c")
        await until(lambda: states.table_refusal is not None)
        assert await ask(engine.ref(Counter, "other"), Counter.add()) == 1
        run_sql(store, "ALTER TABLE ledger RENAME COLUMN owner TO account")
        assert await job in (2, 3)
        await until(lambda: len(list_references(store)) == 3)
        assert await ask(engine.ref(Account, "ada"), Account.read()) == 3
