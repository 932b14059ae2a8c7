"""Runs the backup and restore commands of docs/store.md, and the SQL of its how-to page."""

from __future__ import annotations

import asyncio
import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.storage.postgres_script import creation_script
from tests.stored.sql import accounts
from tests.support.services.server import ServiceMissing, skip_or_fail

pytestmark = [pytest.mark.system, pytest.mark.matrix]

PAGE = (Path(__file__).parents[2] / "docs" / "store.md").read_text()
HOW_TO = (Path(__file__).parents[2] / "docs" / "how-to" / "postgres.md").read_text()
(GRANTS,) = re.findall(r"```sql\n(GRANT.*?)```", PAGE, re.DOTALL)


@flow(durable=True)
async def order(item: str) -> str:
    return f"{item} {await flows.wait_for_event('approved', str)}"


def quoted(start: str) -> str:
    """Return the one command of the page that starts with a string."""
    (command,) = re.findall(rf"`({re.escape(start)}[^`\n]*)`", PAGE)
    return command


async def run(start: str, directory: Path, options: str = "", **variables: str) -> None:
    path = [str(Path(sys.executable).parent), variables.pop("PATH", os.environ["PATH"])]
    environment = {**os.environ, **variables, "PATH": os.pathsep.join(path)}
    command = ["sh", "-c", f"{quoted(start)} {options}"]
    done = await asyncio.to_thread(
        subprocess.run, command, cwd=directory, env=environment, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr


async def check_restored(address: str | Path) -> None:
    async with DurableEngine(address, flows=[order]) as engine:
        assert [each.id for each in await engine.jobs()] == ["before"]
        await engine.send_event("before", "approved", "yes")
        assert await engine.job("before") == "book yes"


@pytest.mark.full
async def test_a_sqlite_store_returns_to_its_backup(tmp_path):
    if shutil.which("sqlite3") is None:
        pytest.skip("sqlite3 is missing: install the package sqlite3")
    async with DurableEngine(tmp_path / "shop.db", flows=[order]) as engine:
        await engine.submit(order, "book", id="before")
        await run("sqlite3 ", tmp_path)
        await engine.submit(order, "pen", id="after")
        log = (tmp_path / "shop.db-wal").read_bytes()
    (tmp_path / "shop.db-wal").write_bytes(log)  # as after a crash
    await run("rm ", tmp_path)
    await check_restored(tmp_path / "shop.db")


class Shop:
    """The database of the page, its owner, and the role with limited privileges."""

    def __init__(self, server, *, has_schema):
        self._server = server
        self._has_schema = has_schema
        self._options = "?options=-csearch_path%3Djobs" if has_schema else ""

    def address(self, role):
        return f"postgresql://{role}:secret@{self._server.address}/shop{self._options}"

    def variables(self, role):
        return {
            "PATH": f"{self._server.programs}{os.pathsep}{os.environ['PATH']}",
            "PGHOST": "127.0.0.1",
            "PGPORT": str(self._server.port),
            "PGUSER": role,
            "PGPASSWORD": "secret",
            "PGOPTIONS": quoted("PGOPTIONS=").partition("=")[2] if self._has_schema else "",
        }

    def sql(self, statement):
        return self._server.sql(statement, self.address("shop_owner"))

    def create(self):
        self.drop()
        self._server.sql("CREATE DATABASE shop OWNER shop_owner")
        if self._has_schema:
            self.sql(quoted("CREATE SCHEMA"))
            self.sql(quoted("GRANT USAGE"))

    def drop(self):
        self._server.sql("DROP DATABASE IF EXISTS shop WITH (FORCE)")


@pytest.fixture(params=["public", "own schema"])
def shop(request, postgres):
    if not (postgres.programs / "pg_dump").exists():
        skip_or_fail(ServiceMissing("pg_dump is missing: install the package postgresql-client"))
    for role in ("shop", "shop_owner", "grafana"):
        postgres.sql(f"CREATE ROLE {role} LOGIN PASSWORD 'secret'")
    shop = Shop(postgres, has_schema=request.param == "own schema")
    yield shop
    shop.drop()
    postgres.sql("DROP ROLE shop, shop_owner, grafana")


@pytest.mark.services("postgres")
@pytest.mark.parametrize("database", ["the same", "a new one"])
@pytest.mark.parametrize("has_view", [True, False])
async def test_a_postgres_store_returns_to_its_backup(shop, database, has_view, tmp_path):
    shop.create()
    async with DurableEngine(shop.address("shop_owner")):
        shop.sql(GRANTS)
    if not has_view:  # as in 0.3.0
        shop.sql("DROP VIEW holon_jobs")
    async with DurableEngine(shop.address("shop"), flows=[order]) as engine:
        await engine.submit(order, "book", id="before")
        await run("pg_dump ", tmp_path, **shop.variables("shop"))
        await engine.submit(order, "pen", id="after")
    if database == "a new one":
        shop.create()
    else:
        shop.sql(creation_script(None))
    for command in ("psql ", "pg_restore ", "holon store schema |"):
        await run(command, tmp_path, **shop.variables("shop_owner"))
    assert shop.sql("SELECT id FROM holon_jobs") == [("before",)]
    await check_restored(shop.address("shop"))


@pytest.mark.services("postgres")
@pytest.mark.parametrize("shop", ["public"], indirect=True)
async def test_a_ledger_returns_to_its_backup_with_its_states(shop, tmp_path):
    shop.create()
    address = shop.address("shop_owner")
    await accounts.create_tables(address, accounts.LEDGER, "CREATE TABLE invoices ()")
    variables = shop.variables("shop_owner")
    async with accounts.running(address) as engine:
        ada = engine.ref(accounts.Account, "ada")
        await accounts.ask(ada, accounts.Account.book("before"))
        await run("pg_dump ", tmp_path, options=quoted("-t ledger"), **variables)
        await accounts.ask(ada, accounts.Account.book("after"))
    for command in ("psql ", "pg_restore ", "holon store schema |"):
        await run(command, tmp_path, **variables)
    async with accounts.running(address) as engine:
        ada = engine.ref(accounts.Account, "ada")
        assert await accounts.ask(ada, accounts.Account.book("after")) == 2
    assert accounts.list_references(address) == ["before", "after"]


@pytest.mark.services("postgres")
@pytest.mark.parametrize("shop", ["public"], indirect=True)
async def test_the_roles_of_the_how_to_work_with_a_password_that_changes(shop, postgres, tmp_path):
    query, report_grants = re.findall(r"```sql\n(.*?)```", HOW_TO, re.DOTALL)
    shop.create()
    shop.sql(creation_script("jobs") + report_grants)
    shop.sql(f"{quoted('SET search_path')}; {GRANTS} {quoted('GRANT USAGE')}")
    passfile = tmp_path / "pgpass"
    passfile.touch(0o600)
    options = f"schema=jobs&create=false&passfile={passfile}"
    client = DurableEngine(f"postgresql://shop@{postgres.address}/shop?{options}")
    for password in ("first", "second"):
        postgres.sql(f"ALTER ROLE shop PASSWORD '{password}'")
        passfile.write_text(f"*:*:*:shop:{password}")
        postgres.sql("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename='shop'")
        await client.submit(order, "book")
    assert [row[:2] for row in postgres.sql(query, shop.address("grafana"))] == [("order", 2)]
