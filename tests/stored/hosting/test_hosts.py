"""A stored state through idleness, moves, crashes, outages and other writers."""

import asyncio
import re
from dataclasses import dataclass

import pytest

from holon_actors import ActorStopped, AskTimeout, DurableEngine, Entity, StoredActor, handler
from holon_actors.actors.metrics import read_system
from holon_actors.durable import StateUnreadable, StoreUnavailable
from holon_actors.durable.admin import prune_deleted_keys
from holon_actors.stored.queries import entity_queries, pruning
from holon_actors.testing import StoreProfile
from tests.stored.kit import Account, Ledger, Meter, find_outcome, simulated

pytestmark = pytest.mark.slow

BOTH_MODES = pytest.mark.parametrize("cls", [Account, Meter], ids=["default", "save_every"])


async def add_to_all(bank, cls, cents, count=40):
    asks = (bank.ref(cls, str(key)).ask(cls.add(cents), timeout=60) for key in range(count))
    return set(await asyncio.gather(*asks))


def read_metric(system, name):
    readings = read_system(system)._values
    return sum(sum(values.values()) for metric, values in readings.items() if metric.name == name)


@BOTH_MODES
@pytest.mark.parametrize("size", [1, 5_000], ids=["small", "large"])
@simulated
async def test_an_idle_key_leaves_the_memory_and_keeps_its_state(bank, cls, size):
    host = await bank.host(cls, idle_timeout=2)
    await bank.ref(cls).ask(cls.note("x" * size))
    await asyncio.sleep(5)
    assert not host._keyed.list_hosts()[0].slots
    assert await bank.ref(cls).ask(cls.note(None)) == ["x" * size]


@BOTH_MODES
@simulated
async def test_a_join_and_a_shutdown_lose_nothing(bank, cls):
    first = await bank.host(cls, "a")
    await add_to_all(bank, cls, 1)
    await bank.host(cls, "b")
    assert await add_to_all(bank, cls, 1) == {2}
    await first.shutdown()
    assert await add_to_all(bank, cls, 0) == {2}


@simulated
async def test_a_host_with_many_unsaved_keys_saves_them_before_it_stops(bank):
    class Slow(Account, save_every="1h"):
        pass

    host = await bank.host(Slow)
    await add_to_all(bank, Slow, 1, count=1_200)
    await host.shutdown()
    (info,) = await entity_queries.entity_types(bank.connect())
    assert info.count == 1_200


@simulated
async def test_a_crash_loses_no_confirmed_change(bank):
    await bank.host(Account)
    await add_to_all(bank, Account, 5)
    await bank.crash_and_restart()
    assert await add_to_all(bank, Account, 0) == {5}


@simulated
async def test_with_save_every_a_crash_loses_only_the_last_interval(bank):
    await bank.host(Meter)
    await bank.ref(Meter).ask(Meter.add(5))
    await asyncio.sleep(11)
    await bank.ref(Meter).ask(Meter.add(1))
    await bank.crash_and_restart()
    assert await bank.ref(Meter).ask(Meter.add(0)) == 5


@simulated
async def test_reads_write_nothing_and_leave_no_row(bank):
    host = await bank.host(Account, idle_timeout=2)
    await add_to_all(bank, Account, 0)
    await bank.ref(Account).ask(Account.close())
    await asyncio.sleep(5)
    assert read_metric(host, "holon_stored_writes_total") == 0
    assert [each.count for each in await entity_queries.entity_types(bank.connect())] == [0]


@simulated
async def test_commits_without_a_response_count_once(bank):
    await bank.host(Account)
    bank.sim.store().profile = StoreProfile(no_response=0.3, late=0.2)
    for total in range(1, 9):
        assert await add_to_all(bank, Account, 1, count=5) == {total}


@simulated
async def test_an_outage_refuses_asks_applies_tells_and_loses_nothing(bank):
    host = await bank.host(Account, idle_timeout=20)
    changed = bank.ref(Account, "changed")
    await bank.ref(Account, "saved").ask(Account.add(1))
    await changed.ask(Account.add(1))
    bank.sim.network.cut("a", "store")
    with pytest.raises(AskTimeout, match="store is unavailable"):
        await changed.ask(Account.add(10), timeout=15)
    with pytest.raises(StoreUnavailable):
        await bank.ref(Account, "saved").ask(Account.add(0), timeout=70)
    with pytest.raises(StoreUnavailable):
        await changed.ask(Account.add(1_000))
    changed.tell(Account.add(100))
    with pytest.raises(StoreUnavailable):
        await bank.ref(Account, "new").ask(Account.add(0), timeout=70)
    assert read_metric(host, "holon_stored_unsaved_keys") == 1
    assert read_metric(host, "holon_stored_unsaved_seconds") > 40
    assert "store is unavailable" in host._keyed.explain_unready()
    assert read_metric(host, "holon_stored_store_unavailable") == 1
    bank.sim.network.mend("a", "store")
    await asyncio.sleep(15)
    assert await bank.read_cents(Account, "changed") == 111
    assert read_metric(host, "holon_stored_store_unavailable") == 0
    assert read_metric(host, "holon_stored_unsaved_keys") == 0


@BOTH_MODES
@simulated
async def test_a_shutdown_in_an_outage_names_the_unsaved_key(bank, cls, stored_log):
    host = await bank.host(cls)
    await bank.ref(cls).ask(cls.add(0))
    bank.sim.network.cut("a", "store")
    bank.ref(cls).tell(cls.add(1))
    await asyncio.sleep(1)
    report = await host.shutdown()
    assert f"/user/keyed:{cls.__name__}/ada" in report.abandoned
    assert f"has lost 1 keys of {cls.__name__}" in stored_log.text


@simulated
async def test_a_fenced_host_reports_no_loss_of_a_key_whose_write_the_store_has(
    bank, stored_log, monkeypatch
):
    host = await bank.host(Account)
    await bank.ref(Account).ask(Account.add(1))
    keyed_host = host._keyed.names["Account"].host
    store = keyed_host.states.connection.store
    commit = store.commit

    async def commit_and_freeze(writes):
        results = await commit(writes)
        monkeypatch.undo()
        bank.sim.pause("a")
        return results

    monkeypatch.setattr(store, "commit", commit_and_freeze)
    bank.ref(Account).tell(Account.add(10))
    await asyncio.sleep(1)
    await bank.host(Account, node="b")
    await asyncio.sleep(20)
    bank.sim.resume("a")
    await asyncio.sleep(10)
    assert (keyed_host.fence_count, await bank.read_cents(Account)) == (1, 11)
    assert "has lost" not in stored_log.text


@simulated
async def test_a_frozen_host_that_wakes_changes_nothing(bank):
    await bank.host(Meter, "a")
    await bank.ref(Meter).ask(Meter.add(100))
    bank.sim.pause("a")
    await asyncio.sleep(15)
    await bank.host(Meter, "b")
    assert await bank.ref(Meter).ask(Meter.add(1), timeout=60) == 1
    bank.sim.resume("a")  # Its interval is overdue, and that of its successor is not.
    await asyncio.sleep(30)
    assert await bank.read_cents(Meter) == 1


@simulated
async def test_a_key_whose_row_has_changed_behind_it_drops_its_change_and_loads_again(bank):
    host = await bank.host(Account)
    await bank.ref(Account).ask(Account.add(20))
    earlier_rows = bank.copy_rows()
    await bank.ref(Account).ask(Account.add(80))
    bank.go_back_to(earlier_rows)
    with pytest.raises(ActorStopped, match="another writer came first"):
        await bank.ref(Account).ask(Account.add(-80))
    assert await bank.ref(Account).ask(Account.add(0)) == 20
    assert read_metric(host, "holon_stored_conflicts_total") == 1


@simulated
async def test_a_host_with_another_store_never_takes_keys(bank, stored_log):
    right = await bank.host(Account, "right")
    await add_to_all(bank, Account, 5)
    wrong = await bank.host(Account, "wrong", store=":memory:")
    assert await add_to_all(bank, Account, 0) == {5}
    assert len(re.findall("wrong takes no keys of Account", stored_log.text)) == 1
    assert "another store" in wrong._keyed.explain_unusable_store()
    assert right._keyed.explain_unusable_store() is None
    await right.shutdown()
    with pytest.raises(AskTimeout):
        await bank.ref(Account).ask(Account.add(0), timeout=20)


@simulated
async def test_a_host_takes_no_keys_from_others_before_it_has_reached_its_store(bank):
    async def locate_all():
        asks = (bank.ref(Account, str(key)).ask(Account.locate()) for key in range(40))
        return set(await asyncio.gather(*asks))

    await bank.host(Account, "a")
    late = bank.sim.node("b")
    bank.sim.network.cut("b", "store")
    await late.cluster.join("sim://caller", voter=False)
    late.cluster.host(Account, store=bank.sim.store())
    await asyncio.sleep(5)
    assert await locate_all() == {"a"}
    assert "not reached its store" in late._keyed.explain_unusable_store()
    bank.sim.network.mend("b", "store")
    await asyncio.sleep(20)
    assert await locate_all() == {"a", "b"}


class OldAccount(Entity[Ledger], name="Switched"):
    def receive(self, cents, sender):
        self.state.cents += cents
        self.state.notes = ["x" * 2_000] if self.state.cents > 100 else []
        return self.state.cents


class NewAccount(StoredActor[Ledger], name="Switched"):
    def receive(self, cents, sender):
        if cents == "delete":
            return self.delete()
        self.state.cents += cents
        return self.state.cents


async def ask_entity(bank, cents):
    async with DurableEngine(bank.sim.store(), entities=[OldAccount]) as engine:
        return await engine.ref(OldAccount, "ada").ask(cents)


@pytest.mark.parametrize("cents", [1, 1_000], ids=["small", "large"])
@simulated
async def test_a_class_changes_its_base_and_back(bank, cents):
    await ask_entity(bank, cents)
    host = await bank.host(NewAccount)
    assert await bank.ref(NewAccount).ask(1) == cents + 1
    await host.shutdown()
    assert await ask_entity(bank, 1) == cents + 2


@simulated
async def test_an_entity_that_only_comes_and_goes_costs_no_change(bank):
    await bank.host(NewAccount)
    await bank.ref(NewAccount).ask(1)
    await ask_entity(bank, 0)
    assert await bank.ref(NewAccount).ask(1) == 2
    assert await bank.read_cents(NewAccount) == 2


@simulated
async def test_a_deleted_key_is_not_counted_whoever_uses_it_next(bank):
    async def count_keys():
        (info,) = await entity_queries.entity_types(bank.connect())
        return info.count

    await bank.host(NewAccount, idle_timeout=2)
    for revive in (bank.ref(NewAccount).ask, lambda cents: ask_entity(bank, cents)):
        await bank.ref(NewAccount).ask(1)
        await bank.ref(NewAccount).ask("delete")
        assert await count_keys() == 0
        await asyncio.sleep(5)
        assert await revive(7) == 7
        assert await count_keys() == 1


@simulated
async def test_pruning_removes_only_old_empty_rows_also_of_loaded_keys(bank, monkeypatch):
    monkeypatch.setattr(pruning, "_AGE_MIN_S", 30)
    await bank.host(Account)
    for key in ("old", "revived", "kept", "new"):
        await bank.ref(Account, key).ask(Account.add(1))
    for key in ("old", "revived"):
        await bank.ref(Account, key).ask(Account.close())
    await asyncio.sleep(31)
    await bank.ref(Account, "revived").ask(Account.add(5))
    await bank.ref(Account, "new").ask(Account.close())
    assert await prune_deleted_keys(bank.connect(), "Account") == 1
    assert not [row_key for row_key in bank.sim.store().table.rows if b"old" in row_key]
    assert await bank.ref(Account, "old").ask(Account.add(3)) == 3
    assert [await bank.read_cents(Account, key) for key in ("old", "revived", "kept")] == [3, 5, 1]


@dataclass
class Euros:
    euros: float = 0.0


class Upgraded(StoredActor[Euros], name="Account", version=2):
    @classmethod
    def upgrade(cls, state, version):
        return {"euros": state["cents"] / 100}

    @handler
    def add_euros(self, euros: float) -> float:
        self.state.euros += euros
        return self.state.euros


@simulated
async def test_new_code_upgrades_a_state_which_old_code_then_leaves_alone(bank):
    old = await bank.host(Account, "old")
    await bank.ref(Account).ask(Account.add(250))
    await old.shutdown()
    new = await bank.host(Upgraded, "new")
    assert await bank.ref(Upgraded).ask(Upgraded.add_euros(0)) == 2.5
    assert (await bank.read_stored(Account)).version == 1
    assert await bank.ref(Upgraded).ask(Upgraded.add_euros(1)) == 3.5
    await new.shutdown()
    await bank.host(Account, "rolled-back")
    assert isinstance(await find_outcome(bank.ref(Account).ask(Account.add(1))), StateUnreadable)
    assert (await bank.read_stored(Account)).state == {"euros": 3.5}
