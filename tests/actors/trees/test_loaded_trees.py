"""A tree under load goes through deploys and rebalancing whole."""

import pytest

from holon_actors import ActorStopped
from holon_actors.testing import Simulation
from tests.actors.trees.loaded_trees import deploy_under_load
from tests.support.soak import runs

pytestmark = pytest.mark.slow


def seeds(in_gate, in_full):
    further = range(in_gate, runs(500, quick=in_full))
    return [*range(in_gate), *(pytest.param(seed, marks=pytest.mark.full) for seed in further)]


@pytest.mark.parametrize("seed", seeds(5, 40))
def test_each_job_is_done_once_and_each_ask_is_answered(seed):
    assert Simulation(seed).run(lambda sim: deploy_under_load(sim, seed)) == ([], [], False)


@pytest.mark.parametrize("seed", seeds(2, 15))
def test_a_host_whose_time_runs_out_reports_that_work_was_lost(seed):
    lost, errors, is_reported = Simulation(seed).run(lambda sim: deploy_under_load(sim, seed, 0.5))
    assert is_reported or not (lost or errors)
    assert all(isinstance(error, ActorStopped) for error in errors)
