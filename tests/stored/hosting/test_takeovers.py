"""Hosts that find each other in their store, in the simulation."""

import asyncio
from collections import Counter
from functools import partial
from unittest import mock

import pytest

from holon_actors import AskTimeout, ClusterClient, handler
from holon_actors.actors.keyed.lanes.server import LaneServer
from holon_actors.actors.remote.settings import LinkSettings
from holon_actors.durable import StoreUnavailable
from holon_actors.persistence.rows import keys
from holon_actors.testing import Simulation
from tests.stored.kit import Account, Meter, simulated

KEYS = [f"key-{number}" for number in range(24)]


def host(sim, name, *classes, **options):
    system = sim.node(name, **options)
    for cls in classes or (Account,):
        system.cluster.host(cls, store=sim.store())
    return system


def make_client(sim):
    return ClusterClient(store=sim.store(), system=sim.node("client", bind=None))


async def ask_all(caller, message, cls=Account, **options):
    return await asyncio.gather(*(caller.ref(cls, key).ask(message, **options) for key in KEYS))


async def locate_all(caller, cls=Account):
    return set(await ask_all(caller, cls.locate(), cls))


async def measure(sim, awaitable):
    began_at = sim.time()
    await awaitable
    return sim.time() - began_at


@pytest.mark.parametrize("options", [{}, {"bind": None}], ids=["bind", "no bind"])
@simulated
async def test_a_new_host_replies_at_once_and_leaves_no_entry(bank, options):
    system = host(bank.sim, "a", **options)
    assert await measure(bank.sim, ask_all(system.cluster, Account.add(1))) < 0.3
    await system.shutdown()
    assert bank.count_rows(keys.HOST_ENTRIES) == bank.count_rows(keys.HOST_PERMITS) == 0


@pytest.mark.parametrize("caller", ["client", "host", "member"])
@pytest.mark.parametrize(("fault", "gap_s"), [("kill", 0.8), ("power cut", 4)])
@simulated
async def test_the_keys_of_a_dead_host_answer_soon(bank, caller, fault, gap_s):
    sim = bank.sim
    survivor, _ = host(sim, "a"), host(sim, "b")
    await survivor.cluster.join("sim://caller", voter=False)
    callers = {"client": make_client(sim), "host": survivor.cluster, "member": bank.caller.cluster}
    await asyncio.sleep(2)
    assert await locate_all(callers[caller]) == {"a", "b"}
    if fault == "power cut":
        sim.network.isolate("b")
    sim.crash("b")
    assert await measure(sim, ask_all(callers[caller], Account.add(1), id="first")) < gap_s
    assert await ask_all(callers[caller], Account.add(0)) == [1] * len(KEYS)


@pytest.mark.parametrize("hosted", [Account, Meter], ids=["the same name", "another name"])
@simulated
async def test_an_ask_to_a_killed_host_without_bind_is_repeated_at_the_takeover(bank, hosted):
    sim = bank.sim
    for name in ("first", "second"):
        host(sim, name, bind=None)
        await asyncio.sleep(1)
    caller = host(sim, "third", hosted, bind=None).cluster
    assert await locate_all(caller) == {"first"}
    sim.crash("first")
    assert await measure(sim, ask_all(caller, Account.add(1), id="first")) < 1.1
    assert await ask_all(caller, Account.add(0)) == [1] * len(KEYS)


@pytest.mark.parametrize("caller", ["client", "host", "host without bind", "member"])
@pytest.mark.parametrize("fault", ["kill", "power cut"])
@simulated
async def test_asks_with_ids_keep_their_order_if_the_caller_reads_the_roster_late(
    bank, caller, fault
):
    sim = bank.sim
    survivor, _ = host(sim, "a"), host(sim, "b")
    await survivor.cluster.join("sim://caller", voter=False)
    if caller == "client":
        cluster = make_client(sim)
    elif caller == "member":
        cluster = bank.caller.cluster
    else:
        cluster = host(sim, "client", **({} if caller == "host" else {"bind": None})).cluster
    await asyncio.sleep(3)
    ref = cluster.ref(Account, await find_key_of("b", cluster))
    sim.network.slow("client", "store", extra_s=0.3)
    if fault == "power cut":
        sim.network.isolate("b")
    sim.crash("b")
    notes = [str(number) for number in range(60)]
    asks = []
    for note in notes:
        asks.append(asyncio.create_task(ref.ask(Account.note(note), id=note, timeout=60)))
        await asyncio.sleep(0.1)
    await asyncio.gather(*asks)
    assert await ref.ask(Account.note(None)) == notes


@simulated
async def test_an_ask_without_an_id_that_follows_a_kill_waits_for_the_successor(bank):
    host(bank.sim, "a"), host(bank.sim, "b")
    client = make_client(bank.sim)
    await asyncio.sleep(2)
    assert await locate_all(client) == {"a", "b"}
    bank.sim.crash("b")
    await asyncio.sleep(0.01)
    assert await locate_all(client) == {"a"}


@simulated
async def test_a_host_finds_the_hosts_of_a_name_that_it_only_calls(bank):
    caller = host(bank.sim, "a", Meter, bind=None)
    host(bank.sim, "b", bind=None)
    assert await locate_all(caller.cluster) == {"b"}


@simulated
async def test_a_host_without_bind_takes_only_keys_that_no_other_host_wants(bank):
    first = host(bank.sim, "first", bind=None)
    assert await locate_all(first.cluster) == {"first"}
    second = host(bank.sim, "second", bind=None)
    assert await locate_all(second.cluster) == {"first"}
    bound = host(bank.sim, "bound")
    await asyncio.sleep(3)
    assert await locate_all(second.cluster) == {"bound"}
    await bound.shutdown()
    await first.shutdown()
    assert await locate_all(second.cluster) == {"second"}


@simulated
async def test_a_host_logs_to_whom_it_leaves_its_keys(bank, stored_log):
    stored_log.set_level("INFO")
    for name in ("server", "script"):
        host(bank.sim, name, bind=None)
        await asyncio.sleep(3)
    (line,) = (line for line in stored_log.messages if "leaves the keys" in line)
    assert line.startswith("script leaves the keys of Account to the host server@")


@simulated
async def test_a_link_from_before_a_host_has_listened_keeps_working(bank):
    system = bank.sim.node("script", bind=None)
    own, remote = bank.sim.probe(node="script"), bank.sim.probe(node="caller")
    remote_ref = system.ref(remote.ref.address)
    remote_ref.tell("before", own.ref)
    await remote.expect("before")
    system.cluster.host(Account, store=bank.sim.store())
    await system.cluster.ref(Account, "ada").ask(Account.add(1))
    remote_ref.tell(own.ref)
    (await remote.expect()).tell("back")
    await own.expect("back")


@simulated
async def test_a_script_that_only_tells_loses_nothing(bank):
    system = host(bank.sim, "script", bind=None, links=LinkSettings(buffer_messages=10))
    for _ in range(100):
        system.cluster.ref(Account, "ada").tell(Account.add(1))
    await system.shutdown()
    assert await bank.read_cents(Account) == 100


@simulated
async def test_of_two_hosts_without_a_link_the_one_without_keys_steps_back_and_returns(bank):
    old = host(bank.sim, "old")
    await locate_all(old.cluster)
    bank.sim.network.cut("old", "new")
    new = host(bank.sim, "new")
    with pytest.raises(AskTimeout, match=r"cannot reach old@sim://old.*bind="):
        await locate_all(new.cluster)
    assert "cannot reach another host" in new._keyed.explain_unready()
    assert await locate_all(old.cluster) == {"old"}
    bank.sim.network.heal()
    await asyncio.sleep(10)
    assert await locate_all(new.cluster) == {"old", "new"}


@simulated
async def test_a_host_that_alone_lacks_the_store_passes_its_own_messages_on(bank):
    lonely, _ = host(bank.sim, "a"), host(bank.sim, "b")
    await asyncio.sleep(2)
    assert await locate_all(lonely.cluster) == {"a", "b"}
    bank.sim.network.cut("a", "store")
    await asyncio.sleep(3)
    for key in KEYS:
        lonely.cluster.ref(Account, key).tell(Account.add(1))
    assert await ask_all(lonely.cluster, Account.add(1), timeout=25) == [2] * len(KEYS)


@pytest.mark.parametrize("caller", ["client", "host", "member"])
@pytest.mark.parametrize("cut_s", [8, 25], ids=["it returns", "it is removed"])
@simulated
async def test_a_host_that_alone_lacks_the_store_leaves_later_messages_at_their_callers(
    bank, caller, cut_s
):
    sim = bank.sim
    _, other = host(sim, "a"), host(sim, "b")
    await other.cluster.join("sim://caller", voter=False)
    callers = {"client": make_client(sim), "host": other.cluster, "member": bank.caller.cluster}
    await asyncio.sleep(2)
    ref = callers[caller].ref(Account, await find_key_of("a", callers[caller]))
    sim.network.cut("a", "store")
    await asyncio.sleep(4)
    with pytest.raises(AskTimeout, match="store is unavailable"):
        await ref.ask(Account.locate(), timeout=2)
    notes = [str(second) for second in range(6, cut_s)]
    for note in notes:
        ref.tell(Account.note(note))
        await asyncio.sleep(1)
    sim.network.heal()
    assert await ref.ask(Account.note(None), timeout=60) == notes, "tells are lost"


@simulated
async def test_a_client_does_not_flood_hosts_that_disagree_on_who_the_hosts_are(bank):
    sim = bank.sim
    host(sim, "a"), host(sim, "b"), host(sim, "c")
    client = make_client(sim)
    await asyncio.sleep(2)
    await locate_all(client)
    sim.network.cut("a", "store")
    await asyncio.sleep(1)
    sim.crash("b")
    host(sim, "d")
    await asyncio.sleep(3)
    spy = mock.patch.object(LaneServer, "locate", autospec=True, side_effect=LaneServer.locate)
    with spy as locate:
        waited_s = await measure(sim, ask_all(client, Account.add(1), timeout=60))
    assert waited_s > 5
    assert locate.call_count < 30 * waited_s


@pytest.mark.slow
@pytest.mark.parametrize("bind", [{}, {"bind": None}], ids=["bind", "no bind"])
def test_a_host_that_stops_while_another_starts_loses_none_of_its_messages(bind):
    async def overlap(sim, stop_after_s):
        old = host(sim, "old", **bind)
        await asyncio.sleep(1)
        host(sim, "other", **bind)
        await asyncio.sleep(1)
        sim.network.slow("old", "new", 1, 0.02)
        new = host(sim, "new", **bind)
        for key in KEYS:
            new.cluster.ref(Account, key).tell(Account.add(1))
        asks = asyncio.create_task(ask_all(new.cluster, Account.add(1), timeout=60))
        await asyncio.sleep(stop_after_s)
        await old.shutdown()
        assert await asks == [2] * len(KEYS)

    for stop_after_ms in range(0, 200, 15):
        Simulation(seed=1).run(partial(overlap, stop_after_s=stop_after_ms / 1000))


async def find_key_of(node, caller):
    return KEYS[(await ask_all(caller, Account.locate())).index(node)]


@pytest.mark.parametrize("caller", ["client", "host"])
@simulated
async def test_a_crash_during_an_outage_costs_the_other_host_no_tell(bank, caller):
    sim = bank.sim
    survivor, _ = host(sim, "a"), host(sim, "b")
    cluster = make_client(sim) if caller == "client" else survivor.cluster
    await asyncio.sleep(2)
    ref = cluster.ref(Account, await find_key_of("a", cluster))
    sim.network.partition(["a", "b", "client"], ["store"])
    notes = [str(number) for number in range(100)]
    for note in notes:
        ref.tell(Account.note(note))
        await asyncio.sleep(0.1)
        if note == "50":
            sim.crash("b")
    sim.network.heal()
    assert await ref.ask(Account.note(None), timeout=60) == notes


@simulated
async def test_the_tells_at_a_host_that_was_cut_off_never_follow_later_ones(bank):
    sim = bank.sim
    host(sim, "a"), host(sim, "b")
    client = make_client(sim)
    await asyncio.sleep(2)
    ref = client.ref(Account, await find_key_of("a", client))
    sim.network.cut("a", "store")
    await asyncio.sleep(1)
    ref.tell(Account.note("early"))
    sim.network.cut("a", "b")
    await asyncio.sleep(10)
    assert await ref.ask(Account.note("late"), timeout=60) == ["late"]
    sim.network.heal()
    await asyncio.sleep(20)
    assert await ref.ask(Account.locate()) == "a"
    assert await ref.ask(Account.note(None)) == ["late"]


@simulated
async def test_hosts_that_lose_everything_for_a_while_keep_their_unsaved_changes(bank):
    first, _ = host(bank.sim, "a", Meter), host(bank.sim, "b", Meter)
    await asyncio.sleep(2)
    await ask_all(first.cluster, Meter.add(1), Meter)
    bank.sim.network.partition(["a"], ["b"], ["store"])
    await asyncio.sleep(40)
    bank.sim.network.heal()
    assert await ask_all(first.cluster, Meter.add(0), Meter) == [1] * len(KEYS)


@simulated
async def test_a_host_that_is_cut_off_ends_its_tasks_before_their_successors_start(bank):
    connections = Counter()
    most = Counter()

    class Device(Account):
        async def started(self):
            connections[self.key] += 1
            most[self.key] = max(most[self.key], connections[self.key])
            try:
                yield
            finally:
                connections[self.key] -= 1

    survivor, _ = host(bank.sim, "a", Device), host(bank.sim, "b", Device)
    await asyncio.sleep(2)
    assert await locate_all(survivor.cluster, Device) == {"a", "b"}
    bank.sim.network.isolate("b")
    await ask_all(survivor.cluster, Device.add(1), Device, id="first")
    assert most == dict.fromkeys(KEYS, 1)


@simulated
async def test_a_blocked_host_keeps_its_keys_unless_it_is_declared_down(bank):
    survivor, blocked = host(bank.sim, "a"), host(bank.sim, "b")
    await blocked.cluster.join("sim://a", voter=False)
    await asyncio.sleep(3)
    bank.sim.busy("b")
    await asyncio.sleep(30)
    assert bank.count_rows(keys.HOST_ENTRIES) == 2
    survivor.cluster.down("sim://b")
    assert await measure(bank.sim, locate_all(survivor.cluster)) < 3
    bank.sim.resume("b")


@simulated
async def test_a_store_that_refuses_writes_serves_the_reads_of_a_running_host_only(bank):
    system = host(bank.sim, "a")
    await system.cluster.ref(Account, "ada").ask(Account.add(5))
    with bank.refusing_commits():
        await asyncio.sleep(10)
        assert await system.cluster.ref(Account, "ada").ask(Account.add(0)) == 5
        other = host(bank.sim, "b", Meter)
        with pytest.raises(StoreUnavailable, match="has to write its entry: the disk is full"):
            await other.cluster.ref(Meter, "ada").ask(Meter.add(0), timeout=1)


@simulated
async def test_a_short_lapse_of_the_lease_only_delays_an_actor(bank):
    class Slow(Account):
        @handler
        async def add_later(self) -> int:
            await asyncio.sleep(1)
            return self.add(1)

    system = host(bank.sim, "a", Slow)
    await system.cluster.ref(Slow, "ada").ask(Slow.add(1))
    bank.sim.network.clog("a", "store", 1.5)
    assert 1.5 < await measure(bank.sim, system.cluster.ref(Slow, "ada").ask(Slow.add_later())) < 2


def test_a_simulation_skips_the_reads_of_an_idle_host():
    async def main(sim):
        system = host(sim, "a")
        await system.cluster.ref(Account, "ada").ask(Account.add(1))
        await asyncio.sleep(200)
        (store,) = system._keyed.stores.values()
        reads_before = store.arbitration.reads_begun
        await asyncio.sleep(600)
        assert store.arbitration.reads_begun - reads_before < 10
        assert system._keyed.explain_unready() is None
        assert await measure(sim, system.cluster.ref(Account, "ada").ask(Account.add(1))) < 0.1

    Simulation(seed=0).run(main)
