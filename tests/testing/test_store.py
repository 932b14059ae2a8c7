"""The faults of the simulated store. Its operations are tested with those of the other stores."""

from __future__ import annotations

import asyncio
import time
from contextlib import suppress

import pytest

from holon_actors.errors import ConfigError
from holon_actors.storage.store import StoreFailure, Write
from holon_actors.testing import Constant, FaultPlan, Simulation, StoreProfile, simulated
from holon_actors.testing._choices.tape import SeededStream
from tests.storage.stores.kit import insert, rows_of


def committing(sim, node="a"):
    """Start a node that commits one row. Returns a list that gets its result or its failure."""
    outcomes = []

    async def start(system):
        try:
            outcomes.append(await sim.store().commit([insert(node.encode())]))
        except StoreFailure:
            outcomes.append("failed")

    sim.node(node, start=start)
    return outcomes


@pytest.mark.parametrize(
    ("fault", "at_failure", "later"),
    [
        ({"loss": 1}, [], []),
        ({"late": 1}, [], [b"a"]),
        ({"no_response": 1}, [b"a"], [b"a"]),
        ({"delay": Constant(20)}, [], [b"a"]),
    ],
)
def test_a_failed_commit_is_lost_late_or_applied(fault, at_failure, later):
    async def scenario(sim):
        store = sim.store()
        store.profile = StoreProfile(**fault)
        with pytest.raises(StoreFailure):
            await store.commit([insert(b"a")])
        assert list(store.table.rows) == at_failure
        await asyncio.sleep(60)
        await sim.calm()
        assert [row.key for row in await rows_of(sim.store())] == later

    Simulation().run(scenario)


@simulated(seeds=3)
async def test_a_partition_cuts_off_only_its_nodes_and_may_lose_only_the_response(sim):
    sim.network.partition(["a"], ["store"])
    sim.network.partition_one_way(["store"], ["b"])
    outcomes = [committing(sim, node) for node in "abc"]
    await asyncio.sleep(11)
    assert outcomes == [["failed"], ["failed"], [[True]]]
    assert set(sim.store().table.rows) == {b"b", b"c"}
    sim.network.isolate("store")
    with pytest.raises(StoreFailure):
        await rows_of(sim.store())


@simulated(seeds=3)
async def test_a_held_link_delivers_a_commit_after_its_caller_has_given_up(sim):
    sim.network.clog("a", "store", 15)
    outcomes = committing(sim)
    await asyncio.sleep(14)
    assert (outcomes, sim.store().table.rows) == (["failed"], {})
    await asyncio.sleep(2)
    assert b"a" in sim.store().table.rows


@simulated(seeds=3)
async def test_a_crash_or_a_pause_does_not_stop_a_commit_on_its_way(sim):
    sim.store().profile = StoreProfile(delay=Constant(1))
    crashed, paused = committing(sim, "a"), committing(sim, "b")
    await asyncio.sleep(0.5)
    sim.crash("a")
    sim.pause("b")
    await asyncio.sleep(30)
    assert (set(sim.store().table.rows), crashed, paused) == ({b"a", b"b"}, [], [])
    sim.resume("b")
    await asyncio.sleep(1)
    assert (crashed, paused) == ([], [[True]])


@simulated(seeds=1)
async def test_the_clock_of_the_store_ignores_the_skew_of_its_caller(sim):
    ahead = []

    async def start(system):
        await asyncio.sleep(1)
        now = (await sim.store().read([])).now
        ahead.append(time.time() - now)

    sim.node("a", start=start)
    sim.skew("a", offset=500)
    await asyncio.sleep(600)
    assert ahead == [pytest.approx(500, abs=0.01)]


async def busy_cluster(sim):
    async def start(system):
        for stamp in range(1, 30):
            with suppress(StoreFailure):
                await sim.store().commit([Write(b"a", stamp - 1, stamp, b"")])
            await asyncio.sleep(0.2)

    sim.node("a", start=start)
    await asyncio.sleep(10)


@pytest.mark.slow
def test_a_swarm_has_all_faults_of_the_store_and_each_run_can_be_replayed():
    seen = set()
    for seed in range(16):
        first = Simulation(seed, faults=FaultPlan.swarm())
        first.run(busy_cluster)
        assert first.faults == FaultPlan.swarm().draw(SeededStream(seed, "plan"))
        again = Simulation.replay(first.tape.without("plan"), faults=first.faults)
        again.run(busy_cluster)
        assert again.fingerprint() == first.fingerprint()
        seen |= {event.what for event in first.trace if event.kind == "lost"}
    reasons = ("lost", "late", "applied without a response", "cut off")
    assert seen == {f"commit: {reason}" for reason in reasons}


def test_a_run_without_a_store_draws_no_faults_for_it():
    for seed in range(5):
        simulation = Simulation(seed, faults=FaultPlan.swarm())
        simulation.run(lambda _: asyncio.sleep(0))
        assert "store" not in repr(simulation.faults) + simulation.tape.to_json()


@pytest.mark.parametrize("setting", [{"loss": 2}, {"late": -1}, {"delay": 0.5}])
def test_an_invalid_profile_is_refused(setting):
    with pytest.raises(ConfigError, match=next(iter(setting))):
        StoreProfile(**setting)
