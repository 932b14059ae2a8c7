"""The rules of remote children and pools, for random trees on hosts that come, go and fail."""

import pytest

from holon_actors.testing import Simulation, explore
from tests.actors.trees.remote_plans import rebalancing_tree
from tests.actors.trees.remote_scenario import OPTIONS, REBALANCING_ROUNDS, TRIALS, remote_trees
from tests.planted.kit import SHRINK_S, mutant
from tests.support.soak import runs


@pytest.mark.slow
@pytest.mark.parametrize("strategy", ["random", "pct"])
def test_random_trees_across_nodes_follow_the_rules(strategy):
    explore(remote_trees, runs(1_000, quick=2), strategy=strategy, shrink_s=SHRINK_S, **OPTIONS)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize("kind", [*TRIALS, "storm"])
def test_each_kind_of_round_follows_the_rules(kind):
    explore(mutant(remote_trees, rounds=[kind]), runs(200, quick=1), shrink_s=SHRINK_S, **OPTIONS)


@pytest.mark.slow
def test_trees_that_rebalance_follow_the_rules():
    scenario = mutant(remote_trees, tree=rebalancing_tree, rounds=REBALANCING_ROUNDS)
    explore(scenario, runs(500, quick=2), shrink_s=SHRINK_S, **OPTIONS)


@pytest.mark.slow
def test_the_same_seed_gives_the_same_run_across_nodes():
    def fingerprint(seed):
        simulation = Simulation(seed=seed)
        simulation.run(remote_trees)
        return simulation.fingerprint()

    for seed in range(runs(20, quick=1)):
        assert fingerprint(seed) == fingerprint(seed)
