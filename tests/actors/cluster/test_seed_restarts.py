"""Seeds that restart during a split give the smaller side no majority."""

import asyncio

import pytest

from holon_actors import MemberDown
from holon_actors.actors.cluster.swim import Swim
from holon_actors.testing import Simulation, eventually
from tests.actors.cluster.test_cluster_simulated import agreed, states
from tests.planted.kit import assert_found
from tests.support.soak import runs

pytestmark = pytest.mark.slow


async def restart_the_seeds_of_a_minority(sim):
    minority = [f"few-{number}" for number in range(1 + sim.draw("minority", 2))]
    majority = [f"most-{number}" for number in range(len(minority) + 1)]
    newcomers = [f"new-{number}" for number in range(2 + sim.draw("newcomers", 2))]
    seeds = [f"sim://{name}" for name in minority + majority]
    declared_down = set()

    async def join(systems):
        for system in systems:
            system.events.subscribe(MemberDown, lambda event: declared_down.add(event.member.name))
        await asyncio.gather(*(system.cluster.join(seeds) for system in systems))

    await join([sim.node(name) for name in minority + majority])
    await asyncio.sleep(3)
    sim.network.partition(minority + newcomers, majority)
    await asyncio.sleep(sim.draw("before the joins", 15))
    await join([sim.node(name) for name in newcomers])
    await asyncio.sleep(sim.draw("before the restarts", 10))
    for name in minority:
        sim.crash(name)
    await join([sim.restart(name) for name in minority])
    await asyncio.sleep(25)
    assert declared_down.isdisjoint(majority), "the minority has declared a member down"

    sim.network.heal()
    await eventually(lambda: agreed([sim.node(name) for name in sim.nodes]), within=60)


@pytest.mark.parametrize("seed", range(runs(60, quick=2)))
def test_a_minority_whose_seeds_restart_declares_nobody_down(seed):
    Simulation(seed).run(restart_the_seeds_of_a_minority)


@pytest.mark.full
def test_the_property_finds_a_seed_that_does_not_notice_its_restart(monkeypatch):
    monkeypatch.setattr(Swim, "_shows_restart", lambda *_: False)
    assert_found(restart_the_seeds_of_a_minority, AssertionError, "the minority has declared")


def test_a_restarted_seed_gives_votes_without_delay():
    async def scenario(sim):
        sim.node("seed")
        await sim.node("old").cluster.join("sim://seed")
        sim.crash("seed")
        seed = sim.restart("seed")
        await eventually(lambda: "old" in states(seed), within=10)
        started_at = sim.time()
        await asyncio.gather(*(sim.node(name).cluster.join("sim://seed") for name in "xyz"))
        assert sim.time() - started_at < 1

    Simulation(0, strategy="fifo").run(scenario)
