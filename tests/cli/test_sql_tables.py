"""`holon store schema FILE`, and what `holon entities check` says about SQL tables."""

import asyncio
import json

import pytest

from tests.stored.sql import accounts
from tests.stored.sql.wallets import (
    hosting,
    make_wallet,
    run_sql,
    select,
    store_keys,
    wait_for_columns,
)

pytestmark = pytest.mark.slow

WALLETS = """
from dataclasses import dataclass
from holon_actors import StoredActor

@dataclass
class Purse:
    cents: {hint} = 0
    mail: str | None = "it's 100%"

class Wallet(StoredActor[Purse], columns={columns}):
    def receive(self, message, sender): ...
"""


@pytest.fixture
def write_release(write):
    def write_file(name, columns, hint="int"):
        return write(name, WALLETS.format(hint=hint, columns=columns))

    return write_file


@pytest.mark.services("postgres")
@pytest.mark.parametrize("options", [[], ["--new"]])
def test_hosts_take_the_table_of_a_migration(holon, write_release, postgres_url, options):
    earlier_keys = {} if options else {"ada": 1}
    run_sql(postgres_url, holon("store", "schema").out)
    if earlier_keys:
        asyncio.run(store_keys(postgres_url, make_wallet(), **earlier_keys))
    file = write_release("wallets.py", ["cents", "mail"])
    run_sql(postgres_url, holon("store", "schema", file, "--schema", "public", *options).out)

    async def deploy():
        async with hosting(postgres_url, make_wallet(["cents", "mail"])) as host:
            await host.put("bob", cents=2)
            await wait_for_columns(postgres_url, "cents")

    asyncio.run(deploy())
    assert select(postgres_url) == [*earlier_keys.items(), ("bob", 2)]


def test_only_new_classes_get_the_final_names(holon, write_release):
    file = write_release("wallets.py", ["cents"])
    sql = 'CREATE TABLE "{}wallet" (\n    key text NOT NULL PRIMARY KEY,\n    "{}cents" bigint'
    assert holon("store", "schema", file).out.startswith(sql.format(*["holon_filling_"] * 2))
    assert holon("store", "schema", file, "--new").out.startswith(sql.format("holon_state_", ""))


def test_a_schema_without_a_table_is_an_error(holon, write_release):
    assert "--new needs a FILE" in holon("store", "schema", "--new").err
    assert (
        "no stored actor with columns=" in holon("store", "schema", write_release("a.py", [])).err
    )
    assert "is no field of Purse" in holon("store", "schema", write_release("b.py", ["x"])).err


def test_a_copy_names_the_constraints_that_it_would_omit(holon, store_url, tmp_path):
    asyncio.run(store_keys(store_url, make_wallet(["cents", "mail"]), ada=1))
    run_sql(store_url, "CREATE INDEX by_cents ON holon_state_wallet (cents)")
    assert holon("store", "copy", store_url, str(tmp_path / "plain.db")).code == 0

    run_sql(store_url, "CREATE UNIQUE INDEX one_mail ON holon_state_wallet (mail)")
    target = tmp_path / "unique.db"
    refused = holon("store", "copy", store_url, str(target))
    assert (refused.code, target.exists()) == (2, False)
    assert "CREATE UNIQUE INDEX one_mail ON " in refused.err
    assert "by_cents" not in refused.err
    assert holon("store", "copy", store_url, str(target), "--omit-constraints").code == 0


def test_a_copy_says_that_it_omits_the_users_tables(holon, tmp_path):
    source = str(tmp_path / "source.db")

    async def book():
        async with accounts.running(source) as engine:
            await accounts.ask(engine.ref(accounts.Account, "ada"), accounts.Account.book("a"))

    asyncio.run(accounts.create_tables(source, accounts.LEDGER))
    assert "tables=" not in holon("store", "copy", source, str(tmp_path / "unused.db")).err
    asyncio.run(book())
    ended = holon("store", "copy", source, str(tmp_path / "used.db"))
    assert (ended.code, "Copy your own tables, of tables=" in ended.err) == (0, True)


def test_check_names_a_column_that_a_table_of_the_user_lacks(holon, write, store_url):
    source = WALLETS.replace("columns={columns}", "tables=dict(lines=Purse)").format(hint="int")
    command = ("entities", "check", write("lines.py", source), "--store", store_url)
    asyncio.run(accounts.create_tables(store_url, "CREATE TABLE lines (cents bigint)"))
    ended = holon(*command)
    assert ended.code == 1
    assert "Wallet: table-refused: the table lines lacks a column: add mail text" in ended.out
    run_sql(store_url, "ALTER TABLE lines ADD mail text")
    assert holon(*command).code == 0


def test_check_names_each_key_that_fits_no_row(holon, write_release, store_url):
    asyncio.run(store_keys(store_url, make_wallet(), ada=1, rich=2**70))
    assert holon("entities", "check", write_release("a.py", []), "--store", store_url).code == 0
    file = write_release("b.py", ["cents"])
    ended = holon("entities", "check", file, "--store", store_url, "--json")
    problems = [
        (problem["key"], problem["reason"]) for problem in json.loads(ended.out)["problems"]
    ]
    assert (ended.code, problems) == (1, [("rich", "row-unfit")])


def test_check_gives_the_refusal_of_a_host(holon, write_release, store_url):
    asyncio.run(store_keys(store_url, make_wallet(["cents"]), ada=1))
    assert holon("entities", "check", write_release("a.py", []), "--store", store_url).code == 0
    ended = holon("entities", "check", write_release("b.py", [], "float"), "--store", store_url)
    assert ended.code == 1
    assert "Wallet: table-refused: the column cents of holon_state_wallet" in ended.out
