"""The guarantees of output and progress, for random jobs, readers and faults."""

import pytest

from holon_actors.testing import Simulation, explore
from tests.durable.simulation.outputs import random_outputs
from tests.support.soak import SOAK, runs


@pytest.mark.slow
def test_readers_agree_and_no_replay_repeats_or_loses_a_value_under_random_faults():
    shrink_s = 30.0 if SOAK else 0.0
    explore(random_outputs, seeds=runs(200, quick=8), shrink_s=shrink_s, check_determinism=False)


@pytest.mark.slow
def test_the_same_seed_gives_the_same_run():
    def fingerprint():
        simulation = Simulation(seed=3)
        simulation.run(random_outputs)
        return simulation.fingerprint()

    assert fingerprint() == fingerprint()
