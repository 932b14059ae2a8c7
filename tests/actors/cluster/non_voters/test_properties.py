"""The seeded properties of a cluster with non-voters."""

import pytest

from holon_actors.testing import Simulation
from tests.actors.cluster.non_voters.scenarios import PROPERTIES
from tests.support.soak import runs


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(runs(100, quick=2)))
@pytest.mark.parametrize("scenario", PROPERTIES)
def test_the_property_holds(scenario, seed):
    Simulation(seed).run(scenario)
