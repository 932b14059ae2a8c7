"""Each follower's view equals the key's, and the members become right, under seeded faults."""

from functools import partial

import pytest

from holon_actors.testing import explore
from tests.stored.fleet import FAULTS
from tests.stored.live.boards import Boards
from tests.stored.scenarios import promises_hold
from tests.support.soak import runs

pytestmark = pytest.mark.slow

OPTIONS = {"steps_max": 10**7, "shrink_s": 0, "check_determinism": False}
scenario = partial(promises_hold, workload=Boards)


def test_followers_stay_right_under_mixed_faults():
    explore(partial(scenario, faults=FAULTS), seeds=runs(100, quick=2), **OPTIONS)


@pytest.mark.full
def test_the_same_seed_gives_the_same_run():
    explore(scenario, seeds=runs(10, quick=1), **OPTIONS | {"check_determinism": True})
