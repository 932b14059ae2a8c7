"""The row of a key follows its state, in both databases."""

import asyncio
import enum
import json
import math
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta, timezone
from decimal import Decimal
from uuid import UUID, uuid4

import pytest
from holon_transports.errors import CodecError

from holon_actors import ActorStopped, DurableEngine, Entity, RowRefused, StoredActor, handler
from holon_actors.testing import TestEngine
from tests.stored.kit import find_outcome, simulated
from tests.stored.sql.wallets import (
    TABLE,
    connect,
    hosting,
    list_columns,
    make_wallet,
    run_sql,
    select,
    store_keys,
    wait_for_columns,
)
from tests.support.services.postgres import running_pgbouncer
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("_quick_polls")]

Wallet = make_wallet(["cents", "mail"])
UNIQUE_MAIL = f"CREATE UNIQUE INDEX one_mail ON {TABLE} (mail)"


class Color(enum.Enum):
    RED = "red"


@dataclass
class Bid:
    user: str = ""


async def test_a_query_sees_each_change_and_deletion_that_a_caller_has_seen(store_url):
    hostile = "'); DROP TABLE holon_rows; -- \\ %s $1 é"
    async with hosting(store_url, Wallet) as host:
        await host.put("ada", cents=5)
        assert select(store_url) == [("ada", 5)]
        await host.put(hostile, mail=hostile)
        await host.put("ada", deletes=True)
        assert select(store_url, "key, cents, mail") == [(hostile, 0, hostile)]


async def test_each_hint_has_its_type_and_only_named_fields_appear(store_url):
    ends_at = datetime(2030, 1, 1, 13, tzinfo=timezone(timedelta(hours=1)))
    values = {
        "is_open": (bool, True, True, 1),
        "share": (float, math.inf, math.inf, math.inf),
        "unknown": (float, math.nan, None, None),
        "price": (Decimal, Decimal("1.25"), Decimal("1.25"), 1.25),
        "ends_at": (datetime, ends_at, ends_at, "2030-01-01 12:00:00.000000"),
        "day": (date, date(2030, 1, 2), date(2030, 1, 2), "2030-01-02"),
        "token": (UUID, UUID(int=1), UUID(int=1), "0" * 31 + "1"),
        "color": (Color, Color.RED, "red", "red"),
        "tags": (set[str], {"b", "a"}, ["a", "b"], json.dumps(["a", "b"])),
    }
    fields = [(name, hint | None, None) for name, (hint, *_) in values.items()]
    cls = make_wallet([*values, "leader.user"], fields=[*fields, ("leader", Bid | None, None)])
    given = {name: value for name, (_, value, _, _) in values.items()}
    expected = [
        in_pg if "://" in store_url else in_file for _, _, in_pg, in_file in values.values()
    ]
    async with hosting(store_url, cls) as host:
        await host.put("ada", **given)
        assert select(store_url, ", ".join([*values, "leader_user"])) == [(*expected, None)]
        await host.put("ada", leader=Bid("bob"))
    assert select(store_url, "leader_user") == [("bob",)]
    assert list_columns(store_url) == {"key", "leader_user", *values}


async def test_a_value_that_fits_no_column_fails_only_its_handler(store_url):
    async with hosting(store_url, Wallet) as host:
        await host.put("ada", cents=1)
        with pytest.raises(CodecError, match=r"the column cents .* more than 64 bits"):
            await host.put("ada", cents=2**63)
        assert await host.put("ada", mail="a@b") == 1
    assert select(store_url, "cents, mail") == [(1, "a@b")]


async def test_an_unchanged_row_is_not_written(store_url):
    async with hosting(store_url, make_wallet(["cents"])) as host:
        await host.put("ada", cents=1)
        run_sql(store_url, f"UPDATE {TABLE} SET cents = -1")
        await host.put("ada", mail="a@b")
    assert select(store_url) == [("ada", -1)]


async def test_a_generated_default_is_null_until_it_is_stored(store_url):
    await store_keys(store_url, make_wallet(), ada=1)
    async with hosting(store_url, make_wallet(["token"], fields=[("token", UUID, uuid4)])) as host:
        await wait_for_columns(store_url, "token")
        assert select(store_url, "token") == [(None,)]
        await host.put("ada", cents=2)
    assert select(store_url, "token") != [(None,)]


async def test_a_unique_index_lets_one_of_many_keys_have_a_value(store_url):
    async with hosting(store_url, Wallet) as host:
        await host.put("first", cents=1)
        run_sql(store_url, UNIQUE_MAIL)
        await until(lambda: host.states.services.table_rows.has_constraints)
        claims = [host.put(f"k{number}", mail="a@b", cents=7) for number in range(10)]
        others = [host.put(f"k{number}") for number in range(10)]
        outcomes = await asyncio.gather(*claims, *others, return_exceptions=True)
    assert sorted(type(outcome).__name__ for outcome in outcomes[:10]) == ["RowRefused"] * 9 + [
        "int"
    ]
    assert sorted(outcomes[10:]) == [0] * 9 + [7]
    assert [row for row in select(store_url, "mail, cents") if row[0]] == [("a@b", 7)]


async def test_a_constraint_costs_a_key_with_save_every_no_confirmed_change(store_url):
    async with hosting(store_url, make_wallet(["cents", "mail"], save_every="1h")) as host:
        await host.put("ada", mail="a@b")
        await host.put("eve", cents=1)
        run_sql(store_url, UNIQUE_MAIL)
        await until(lambda: host.states.services.table_rows.has_constraints)
        await host.put("ada")
        with pytest.raises(RowRefused):
            await host.put("eve", mail="a@b", cents=2)
        assert await host.put("eve") == 1
        assert select(store_url, "mail, cents") == [("a@b", 0), (None, 1)]


async def test_a_foreign_key_refuses_a_delete(store_url):
    async with hosting(store_url, Wallet) as host:
        await host.put("ada", cents=1)
        run_sql(store_url, f"CREATE TABLE cards (wallet text REFERENCES {TABLE} (key))")
        run_sql(store_url, "INSERT INTO cards VALUES ('ada')")
        with pytest.raises(RowRefused):
            await host.put("ada", deletes=True)
        assert await host.put("ada") == 1


async def test_a_refused_reminder_waits_for_its_retry(store_url):
    async with hosting(store_url, Wallet) as host:
        await host.put("ada", mail="a@b")
        run_sql(store_url, UNIQUE_MAIL)
        await host.ref("bob").ask(Wallet.plan({"mail": "a@b"}, 0), timeout=30)
        await until(lambda: host.states.counts.reminders["failed"])
        assert not host.states.counts.reminders["dead-letter"]
    assert [key for key, mail in select(store_url, "key, mail") if mail] == ["ada"]


@pytest.mark.services("postgres")
async def test_several_changes_of_a_row_in_a_refused_write_get_no_final_answer(postgres_url):
    async with hosting(postgres_url, Wallet) as host:
        await host.put("ada", cents=1)
        # An index on an expression can fail for any value, which the catalog does not show.
        run_sql(postgres_url, f"CREATE INDEX ON {TABLE} ((1 / cents))")

        async def ask_together():
            asks = [*(host.put("ada", cents=cents) for cents in (2, 3, 0)), host.put("ada")]
            return [*map(type, await asyncio.gather(*asks, return_exceptions=True))]

        assert (await ask_together())[1:] == [ActorStopped] * 3
        assert await ask_together() == [int, int, RowRefused, int]


@pytest.mark.services("postgres")
async def test_a_lock_on_a_table_holds_up_only_its_class(postgres_url):
    other = make_wallet(["cents"], name="Other")
    async with hosting(postgres_url, Wallet) as host:
        host.system.cluster.host(other, store=postgres_url)
        await host.put("ada", cents=1)
        with connect(postgres_url) as migration, migration.transaction():
            migration.execute(f"LOCK {TABLE}")
            waiting = asyncio.ensure_future(host.put("ada", cents=2))
            ask = other.put({"cents": 3})
            assert await host.system.cluster.ref(other, "bob").ask(ask, timeout=30) == 3
            assert not waiting.done()
        assert await waiting == 2
    assert select(postgres_url) == [("ada", 2)]


@pytest.mark.services("postgres")
async def test_a_table_is_filled_and_constrained_behind_pgbouncer(postgres, postgres_url):
    with running_pgbouncer(postgres) as bouncer:
        url = bouncer.url_of(postgres_url.rpartition("/")[2])
        await store_keys(url, make_wallet(), ada=1, bob=2)
        async with hosting(url, Wallet) as host:
            await wait_for_columns(postgres_url, "cents")
            run_sql(postgres_url, UNIQUE_MAIL)
            await host.put("ada", mail="a@b")
            with pytest.raises(RowRefused):
                await host.put("bob", mail="a@b")
            await host.put("bob", deletes=True)
    assert select(postgres_url, "key, cents, mail") == [("ada", 1, "a@b")]


@dataclass
class Reading:
    value: int = 0
    at: datetime | None = None


class Meter(Entity[Reading], columns=["value", "at"]):
    def receive(self, message: int | datetime, sender: object) -> None:
        setattr(self.state, "value" if isinstance(message, int) else "at", message)


class Gauge(StoredActor[Reading], columns=["at"]):
    @handler
    def set_time(self, at: datetime) -> None:
        self.state.at = at


NAIVE = datetime(2030, 1, 1)


async def test_an_entity_has_a_row_and_gets_its_refusal(store_url):
    async with DurableEngine(store_url, entities=[Meter]) as engine:
        await engine.ref(Meter, "east").ask(4)
        run_sql(store_url, "CREATE UNIQUE INDEX one_value ON holon_state_meter (value)")
        with pytest.raises(RowRefused):
            await engine.ref(Meter, "west").ask(4)
    assert select(store_url, "key, value", "holon_state_meter") == [("east", 4)]


async def test_a_test_engine_checks_values_without_a_table():
    async with TestEngine(entities=[Meter]) as engine:
        await engine.ref(Meter, "east").ask(NAIVE.replace(tzinfo=UTC))
        with pytest.raises(CodecError, match="no time zone"):
            await engine.ref(Meter, "east").ask(NAIVE)


async def test_a_store_in_memory_checks_values():
    async with hosting(":memory:", Wallet) as host:
        with pytest.raises(CodecError, match="NUL"):
            await host.put("ada", mail="\0")


@simulated
async def test_a_simulation_checks_values(bank):
    await bank.host(Gauge)
    assert await bank.ref(Gauge).ask(Gauge.set_time(NAIVE.replace(tzinfo=UTC))) is None
    assert "no time zone" in str(await find_outcome(bank.ref(Gauge).ask(Gauge.set_time(NAIVE))))
