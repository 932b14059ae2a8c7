"""Hosts create, fill, keep or refuse a table, in both databases."""

import asyncio
import subprocess
from contextlib import closing
from dataclasses import make_dataclass
from enum import Enum

import pytest
from pydantic import AliasChoices, BaseModel, Field

from holon_actors import StoredActor, handler
from holon_actors.actors.admin import GetKeyed
from holon_actors.actors.admin.install import admin_of
from holon_actors.actors.metrics import STORED_FILL_WAIT, read_system
from holon_actors.cli.attach.keyed_command import _format_names
from holon_actors.persistence.rows import EntityHead, Name
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import ABSENT, Write
from tests.stored.sql import wallets
from tests.stored.sql.wallets import (
    FILLING,
    TABLE,
    connect,
    find_refusal,
    hosting,
    list_columns,
    make_wallet,
    run_sql,
    select,
    store_keys,
    wait_for_columns,
)
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("_quick_polls")]

BIND = "tcp://127.0.0.1:0"
Plain = make_wallet()
Cents = make_wallet(["cents"])


def with_points(default=7, hint=int):
    return make_wallet(["cents", "points"], fields=[("points", hint, default)])


async def describe(host):
    """Return what `holon attach SYSTEM keyed` prints."""
    return "\n".join(_format_names(await admin_of(host.system).ask(GetKeyed(None, None), 30)))


async def test_a_fill_waits_for_a_host_without_the_column_and_says_so(store_url):
    async with hosting(store_url, Plain, bind=BIND) as old:
        await old.put("ada", cents=1)
        async with hosting(store_url, Cents, bind=BIND) as new:
            await new.wait_for_obstacle("does not name the same columns")
            assert read_system(new.system).value(STORED_FILL_WAIT, "Wallet") > 0
            assert f"{TABLE} lacks cents (waiting for" in await describe(new)
            assert not list_columns(store_url)
            await old.system.shutdown()
            await wait_for_columns(store_url, "cents")
            await until(lambda: new.states.table_fill is None)
            assert read_system(new.system).value(STORED_FILL_WAIT, "Wallet") == 0
    assert select(store_url) == [("ada", 1)]


async def test_a_state_that_does_not_fit_holds_the_fill_back_until_it_is_repaired(store_url):
    await store_keys(store_url, Plain, ada=1, rich=2**70)
    async with hosting(store_url, Cents) as host:
        await host.wait_for_obstacle("'rich'")
        assert not list_columns(store_url)
        await host.put("rich", cents=2)
        await wait_for_columns(store_url, "cents")
    assert select(store_url) == [("ada", 1), ("rich", 2)]


async def test_a_key_that_no_database_takes_costs_no_other_key_its_write(store_url):
    await store_keys(store_url, Plain, ada=1)
    with closing(store_at(store_url)) as store:
        async with hosting(store_url, Plain) as host:
            (row,) = await host.states.hosted.background.get([Name("Wallet", "ada").head])
        head = EntityHead.of(row.value)
        head.key = "\ud800"
        await store.commit([Write(Name("Wallet", head.key).head, ABSENT, 1, head.packed())])
    async with hosting(store_url, Cents) as host:
        await host.wait_for_obstacle("ud800")
        assert await host.put("ada", cents=2) == 2


async def test_a_reminder_from_before_a_fill_still_runs(store_url):
    async with hosting(store_url, Plain) as host:
        await host.put("ada", cents=1)
        await host.ref("ada").ask(Plain.plan({"cents": 2}, 0.5), timeout=30)
    async with hosting(store_url, Cents):
        await wait_for_columns(store_url, "cents")
        await until(lambda: select(store_url) == [("ada", 2)])


async def test_a_rollback_keeps_all_columns_and_a_delete_erases_them(store_url):
    async with hosting(store_url, with_points()) as host:
        await host.put("ada", points=1)
        await host.put("bob", points=2)
    async with hosting(store_url, Plain) as host:
        await host.put("ada", cents=5)
        await host.put("bob", deletes=True, cents=6)
        await host.put("eve", cents=8)
    assert select(store_url, "cents, points") == [(5, 1), (6, 7), (8, 7)]
    assert await find_refusal(store_url, with_points()) is None


async def test_a_new_default_is_compared_again_after_a_rollback_has_added_rows(store_url):
    await store_keys(store_url, with_points(7), ada=1)
    assert await find_refusal(store_url, with_points(9)) is None
    await store_keys(store_url, Plain, bob=2)
    assert "'bob' in another way: drop that" in await find_refusal(store_url, with_points(9))


async def test_a_running_host_goes_on_without_what_was_dropped(store_url):
    async with hosting(store_url, with_points()) as host:
        await host.put("ada", cents=1)
        run_sql(store_url, f"ALTER TABLE {TABLE} DROP COLUMN points")
        await host.put("ada", cents=2, points=3)
        assert select(store_url, "*") == [("ada", 2)]
        run_sql(store_url, f"DROP TABLE {TABLE}")
        assert await host.put("ada", cents=3) == 3
    assert list_columns(store_url) == list_columns(store_url, FILLING) == set()


async def test_a_running_host_keeps_its_keys_while_a_deploy_changes_a_type(store_url):
    async with hosting(store_url, with_points(), bind=BIND) as old:
        await old.put("ada", cents=1)
        run_sql(store_url, f"ALTER TABLE {TABLE} DROP COLUMN points")
        async with hosting(store_url, with_points(7.0, float), bind=BIND) as new:
            await new.wait_for_obstacle("does not name the same columns")
            await old.wait_for_obstacle("does not have the type bigint")
            assert old.states.table_refusal is None
            await old.system.shutdown()
            await wait_for_columns(store_url, "points")
    assert select(store_url, "points") == [(7.0,)]


async def test_a_repeated_migration_leaves_no_column_stale(store_url):
    await store_keys(store_url, Cents, ada=1)
    run_sql(store_url, f"ALTER TABLE {TABLE} ADD COLUMN holon_filling_cents bigint")
    await store_keys(store_url, Plain, ada=2)
    assert select(store_url) == [("ada", 2)]


def double_cents(fields):
    return fields | {"cents": 2 * fields["cents"]}


REFUSED = {
    "another type": (make_wallet(fields=[("cents", float, 0.0)]), "not have the type of its field"),
    "an upgrade": (make_wallet(version=2, convert=double_cents), "loads the key 'ada' in another"),
}


@pytest.mark.parametrize("change", REFUSED)
async def test_code_that_would_leave_a_column_wrong_is_refused_until_the_drop(store_url, change):
    cls, reason = REFUSED[change]
    await store_keys(store_url, Cents, ada=1)
    async with hosting(store_url, cls) as host:
        await until(lambda: host.states.table_refusal)
        assert reason in host.states.table_refusal
        assert host.states.table_refusal in await describe(host)
        assert not host.states.hosted.host.ownership.serving
        run_sql(store_url, f"ALTER TABLE {TABLE} DROP COLUMN cents")
        await until(lambda: host.states.table_refusal is None)
        assert await host.put("ada", mail="a@b") > 0


async def test_an_enum_whose_stored_member_has_another_value_is_refused(store_url):
    def make_release(names):
        stage = Enum("Stage", names, module=__name__)
        return make_wallet(["stage"], fields=[("stage", stage, stage.NEW)]), stage

    cls, stage = make_release("NEW PAID")
    async with hosting(store_url, cls) as host:
        await host.put("ada", stage=stage.PAID)
    assert await find_refusal(store_url, make_release("NEW PAID SENT")[0]) is None
    refusal = await find_refusal(store_url, make_release("NEW HELD PAID")[0])
    assert "the column stage of holon_state_wallet would be wrong" in refusal


async def test_another_default_of_a_nested_field_is_refused_if_a_state_lacks_it(store_url):
    def make_release(columns, *fields):
        bid = make_dataclass("Bid", [("user", str, ""), *fields], module=__name__)
        return make_wallet(columns, fields=[("leader", bid | None, None)]), bid

    cls, bid = make_release([])
    async with hosting(store_url, cls) as host:
        await host.put("ada", leader=bid("eve"))
    async with hosting(store_url, make_release(["leader.rank"], ("rank", int, 1))[0]):
        await wait_for_columns(store_url, "leader_rank")
    refusal = await find_refusal(store_url, make_release(["leader.rank"], ("rank", int, 2))[0])
    assert "the column leader_rank of holon_state_wallet would be wrong" in refusal


async def test_a_field_that_is_renamed_by_an_alias_leaves_no_column_stale(store_url):
    class Purse(BaseModel):
        total: int = Field(0, validation_alias=AliasChoices("total", "cents"))

    class Wallet(StoredActor[Purse], columns=["total"]):
        @handler
        def put(self, changes: dict, deletes: bool) -> None:
            self.state.total += 1

    await store_keys(store_url, Cents, ada=1)
    assert "the column cents of holon_state_wallet" in await find_refusal(store_url, Wallet)


async def test_an_upgrade_that_keeps_the_values_can_be_deployed_and_rolled_back(store_url):
    await store_keys(store_url, Cents, ada=1)
    assert await find_refusal(store_url, make_wallet(["cents"], version=2, convert=dict)) is None
    assert await find_refusal(store_url, Cents) is None


async def test_a_column_that_a_higher_version_has_filled_refuses_the_rollback(store_url):
    await store_keys(store_url, make_wallet(["cents"], version=2, convert=dict), ada=1)
    assert "has been filled by version 2" in await find_refusal(store_url, Plain)


async def test_a_table_under_its_final_name_is_taken_only_without_keys(store_url):
    create = f"CREATE TABLE {TABLE} (key text PRIMARY KEY, cents bigint)"
    await store_keys(store_url, make_wallet(name="Other"), ada=1)
    run_sql(store_url, create)
    await store_keys(store_url, Cents, ada=1)
    assert select(store_url) == [("ada", 1)]
    run_sql(store_url, create.replace("wallet", "other"))
    assert "no fill has made it" in await find_refusal(
        store_url, make_wallet(["cents"], name="Other")
    )


async def test_a_second_class_with_the_name_of_a_table_is_refused(store_url):
    await store_keys(store_url, Cents, ada=1)
    assert "another name=" in await find_refusal(store_url, make_wallet(["cents"], name="WALLET"))
    await store_keys(store_url, make_wallet(name="WALLET"), bob=2)
    assert select(store_url) == [("ada", 1)]


@pytest.mark.services("postgres")
async def test_a_long_query_delays_a_new_column_but_no_ask(postgres_url, caplog):
    await store_keys(postgres_url, Cents, ada=1)
    with connect(postgres_url) as reader:
        reader.execute(f"BEGIN; SELECT * FROM {TABLE}")
        async with hosting(postgres_url, with_points()) as host:
            assert await host.put("ada", cents=2) == 2
            await host.wait_for_obstacle("cannot change the table")
            assert 'ADD COLUMN "holon_filling_points" bigint' in caplog.text
            reader.execute("COMMIT")
            await wait_for_columns(postgres_url, "points")
    assert select(postgres_url, "cents, points") == [(2, 7)]


@pytest.mark.services("postgres")
async def test_a_role_that_may_not_write_the_table_is_refused(postgres, postgres_url):
    await store_keys(postgres_url, Cents, ada=1)
    role = f"writer_{postgres_url.rpartition('/')[2]}"
    run_sql(postgres_url, f"CREATE ROLE {role}; GRANT ALL ON holon_rows, holon_format TO {role}")
    limited_url = f"{postgres_url}?options=-crole%3D{role}"
    assert "grant SELECT, INSERT" in await find_refusal(limited_url, Plain)
    run_sql(postgres_url, f"GRANT ALL ON {TABLE} TO {role}")
    await store_keys(limited_url, Plain, ada=2)
    assert select(postgres_url) == [("ada", 2)]


@pytest.mark.system
async def test_a_table_is_stale_after_a_release_that_keeps_no_tables(
    store_url, release_with_owners
):
    async def run_old_host(cents):
        command = release_with_owners.command(wallets.__name__, store_url, str(cents))
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
        old = await asyncio.create_subprocess_exec(
            *command, env=release_with_owners.environment, **pipes
        )
        output, _ = await old.communicate(b"")
        assert int(output) == cents

    await run_old_host(1)
    async with hosting(store_url, Cents):
        await wait_for_columns(store_url, "cents")
    assert select(store_url) == [("ada", 1)]

    await run_old_host(2)
    assert "0.15.0: drop it" in await find_refusal(store_url, Cents)
    run_sql(store_url, f"DROP TABLE {TABLE}")
    async with hosting(store_url, Cents):
        await wait_for_columns(store_url, "cents")
    assert select(store_url) == [("ada", 2)]
