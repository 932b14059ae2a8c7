"""The work for remote children grows with their number, and lost hosts leave nothing behind."""

import asyncio
import cProfile
import gc
from collections import Counter

import pytest

from holon_actors import OneForOne, PerNode, Remote
from holon_actors.actors.placement.hosts import Hosts
from holon_actors.testing import Simulation
from holon_actors.testing._kernel.recording import RunRecorder
from tests.actors.placement.kit import JOURNAL, Scene, Work, Worker, hooks, until


def calls_for(count):
    """Return the function calls to start, move and stop so many children."""
    profile = cProfile.Profile()

    async def scenario(sim):
        scene = Scene(sim)
        home = await scene.start("a", "b")
        with profile:
            refs = [home.spawn(Worker, dispatcher=Remote()) for _ in range(count)]
            await asyncio.gather(*(ref.ask(Work(0)) for ref in refs))
            await scene.hosts["b"].shutdown()
            assert set(await asyncio.gather(*(ref.ask(Work(1)) for ref in refs))) == {"a"}
            for ref in refs:
                ref.stop()
            await asyncio.gather(*(ref.wait_stopped() for ref in refs))

    Simulation(0).run(scenario)
    JOURNAL.clear()
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.full
@pytest.mark.slow
def test_ten_times_the_children_cost_at_most_twelve_times_the_calls():
    calls_for(2)  # for the imports
    assert calls_for(1_000) <= 12 * calls_for(100)


def kept_at_home(home):
    """Count the objects of placement that belong to the system or its links."""
    for each in gc.get_objects():
        if type(each) is RunRecorder:  # the simulation's history of turns has stopped actors too
            each.notes.clear()
    gc.collect()
    at_home = {"Hosts", "_Candidate", "HostLink", "Stay", "RemoteCell"}
    counts = Counter()
    for each in gc.get_objects():
        if type(each).__name__ in at_home:
            owner = getattr(each, "conversation", None) or getattr(each, "cell", each)
            if home in (getattr(owner, "system", None), getattr(owner, "_system", None)):
                counts[type(each).__name__] += 1
    return counts


@pytest.mark.full
@pytest.mark.slow
def test_hosts_that_join_and_are_lost_leave_nothing_at_home():
    async def scenario(sim):
        scene = Scene(sim)
        home = await scene.start(supervision=OneForOne(max_restarts=1_000))
        child = home.spawn(Worker, dispatcher=Remote())
        pool = home.spawn_pool(Worker, size=PerNode(2), dispatcher=Remote())
        kept = {}
        for number in range(1, 201):
            name = f"host-{number}"
            await scene.add(name)
            assert [await ref.ask(Work(number)) for ref in (child, pool)] == [name, name]
            if number in (20, 200):
                scene.failures.clear()
                scene.letters.clear()
                kept[number] = kept_at_home(home)
            sim.crash(name)
            home.cluster.down(name)  # one of two members is no majority
            await until(lambda: not pool.size)
        assert kept[20]["Stay"] == 3
        assert kept[200] == kept[20]

    Simulation(0).run(scenario)
    JOURNAL.clear()


@pytest.mark.slow
def test_a_pool_reads_the_members_once_for_all_that_a_seed_reports(monkeypatch):
    update_candidates = Hosts._update_candidates
    member_counts = []
    JOURNAL.clear()

    def note_update(hosts):
        member_counts.append(len(hosts._system.cluster.members))
        update_candidates(hosts)

    async def scenario(sim):
        seed = await Scene(sim).start(*"abcde")
        app = sim.node("app")
        app.spawn_pool(Worker, size=PerNode(1), dispatcher=Remote())
        await asyncio.sleep(0.1)
        monkeypatch.setattr(Hosts, "_update_candidates", note_update)
        await app.cluster.join(seed.bind)
        await until(lambda: len(hooks()) == 6)
        assert member_counts == [7]

    Simulation(0).run(scenario)
    JOURNAL.clear()


def calls_to_start_a_pool(host_count):
    """Return the function calls until a pool routes to a worker on each of so many hosts."""
    profile = cProfile.Profile()

    async def scenario(sim):
        names = [f"host-{number}" for number in range(host_count)]
        remote = Remote(*(sim.node(name).bind for name in names))
        with profile:
            pool = sim.node("app").spawn_pool(Worker, size=PerNode(1), dispatcher=remote)
            await asyncio.sleep(0.2)
        assert {await pool.ask(Work(0)) for _ in names} == set(names)

    Simulation(0, strategy="fifo").run(scenario)
    JOURNAL.clear()
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.full
@pytest.mark.slow
def test_the_start_of_a_pool_costs_the_same_for_each_host():
    calls_to_start_a_pool(2)  # for the imports
    assert calls_to_start_a_pool(280) <= 4.8 * calls_to_start_a_pool(70)


def calls_to_lose_most_hosts(host_count, routing):
    """Return the function calls until a pool has noticed that nine of ten hosts have crashed."""
    profile = cProfile.Profile()

    async def scenario(sim):
        names = [f"host-{number}" for number in range(host_count)]
        remote = Remote(*(sim.node(name).bind for name in names))
        app = sim.node("app")
        pool = app.spawn_pool(Worker, size=PerNode(1), dispatcher=remote, **routing)
        await asyncio.sleep(0.5)
        survivors = names[: host_count // 10]
        for name in names[len(survivors) :]:
            sim.crash(name)
        with profile:
            await asyncio.sleep(2.5)
        assert pool.size == len(survivors)
        assert {await pool.ask(Work(number)) for number in range(20)} <= set(survivors)

    Simulation(0, strategy="fifo").run(scenario)
    JOURNAL.clear()
    return sum(entry.callcount for entry in profile.getstats())


@pytest.mark.full
@pytest.mark.slow
@pytest.mark.parametrize("routing", [{}, {"routing": "consistent-hash", "key": str}])
def test_the_loss_of_most_hosts_costs_a_pool_the_same_for_each(routing):
    calls_to_lose_most_hosts(10, routing)  # for the imports
    many, few = (calls_to_lose_most_hosts(count, routing) for count in (280, 70))
    assert many <= 4.8 * few


@pytest.mark.slow
@pytest.mark.parametrize("routing", ["round-robin", "least-loaded", "first-free", "broadcast"])
def test_batches_include_late_hosts_and_drop_lost_ones(routing, monkeypatch):
    for module in ("hosts", "pool_staffing"):
        monkeypatch.setattr(f"holon_actors.actors.placement.{module}.MANY_HOSTS", 1)

    async def scenario(sim):
        scene = Scene(sim)
        home = await scene.start("a", "b")
        pool = home.spawn_pool(Worker, size=PerNode(1), dispatcher=Remote(), routing=routing)
        await pool.ask(Work(0))
        sim.crash("b")
        await scene.add("c")
        await asyncio.sleep(3)
        replies = await asyncio.gather(*(pool.ask(Work(number)) for number in range(4)))
        assert {name for reply in replies for name in reply} == {"a", "c"}

    Simulation(0).run(scenario)
    JOURNAL.clear()
