"""The rules of supervision, for random trees and random failures."""

import asyncio
from random import Random

import pytest

from holon_actors.testing import Simulation, explore
from tests.actors.trees.plans import nested_supervisors, only_a_pool, owner_of_a_pool
from tests.actors.trees.scenario import OPTIONS, random_trees, run_tree
from tests.support.soak import SOAK, runs
from tests.support.virtual_time import run_virtual

SHRINK_S = 30.0 if SOAK else 0.0


@pytest.mark.parametrize("strategy", ["random", "pct"])
def test_random_trees_follow_the_rules(strategy):
    explore(random_trees, runs(2_000, quick=6), strategy=strategy, shrink_s=SHRINK_S, **OPTIONS)


def test_nested_supervisors_follow_the_rules():
    async def random_supervisors(sim):
        await random_trees(sim, tree=nested_supervisors)

    explore(random_supervisors, runs(1_000, quick=4), shrink_s=SHRINK_S, **OPTIONS)


def test_random_pools_lose_no_message():
    async def random_pools(sim):
        await random_trees(sim, tree=only_a_pool, disturbances=["tell", "ask", "send", "resize"])

    explore(random_pools, runs(1_000, quick=4), shrink_s=SHRINK_S, **OPTIONS)


def test_the_pool_of_an_actor_follows_the_rules():
    async def random_owners(sim):
        await random_trees(sim, tree=owner_of_a_pool)

    explore(random_owners, runs(1_000, quick=4), shrink_s=SHRINK_S, **OPTIONS)


def test_random_trees_follow_the_rules_on_the_event_loop_of_asyncio():
    """Unlike the simulation, it handles messages in batches, and some asks without a turn."""
    errors = []

    async def run(seed):
        asyncio.get_running_loop().set_exception_handler(lambda _, error: errors.append(error))
        try:
            await run_tree(Random(seed))
            assert not errors
        except AssertionError as error:
            error.add_note(f"seed {seed}")
            raise

    for seed in range(runs(2_000, quick=6)):
        run_virtual(run(seed))


def test_the_same_seed_gives_the_same_run():
    def fingerprint(seed):
        simulation = Simulation(seed=seed, ask_cycles="ignore")
        simulation.run(random_trees)
        return simulation.fingerprint()

    for seed in range(runs(20, quick=1)):
        assert fingerprint(seed) == fingerprint(seed)
