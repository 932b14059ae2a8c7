"""Transactions across keys are atomic and strictly serializable, under seeded faults and races."""

from functools import partial

import pytest

from holon_actors.testing import Simulation, explore
from tests.stored.joint.races import RACES
from tests.stored.joint.transfers import Transfers
from tests.stored.scenarios import promises_hold
from tests.support.soak import runs

pytestmark = pytest.mark.slow

OPTIONS = {"steps_max": 10**7, "shrink_s": 0, "check_determinism": False}


def test_transactions_are_serializable_under_mixed_faults():
    explore(partial(promises_hold, workload=Transfers), seeds=runs(100, quick=1), **OPTIONS)


@pytest.mark.parametrize("race", RACES)
def test_a_race_shows_no_change_that_is_undone(race):
    Simulation(seed=0).run(race)
